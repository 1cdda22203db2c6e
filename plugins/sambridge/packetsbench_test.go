package sambridge

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// inFlight is the number of datagrams that a benchmark keeps in flight, enough for a latency of 50
// ms each way.
const inFlight = 1000

// BenchmarkDatagrams measures 1 KiB datagrams between two sessions on an embedded network, sent
// over the control connection or over UDP.
func BenchmarkDatagrams(b *testing.B) {
	for _, style := range []string{"DATAGRAM", "DATAGRAM3", "RAW"} {
		for _, transport := range []string{"control", "UDP"} {
			b.Run(style+"/"+transport, func(b *testing.B) { benchDatagrams(b, style, transport == "UDP") })
		}
	}
}

func benchDatagrams(b *testing.B, style string, byUDP bool) {
	w := newWorld(b, withPackets)
	box, sender := w.mailbox(), w.mailbox()
	box.SetReadBuffer(4 << 20)
	clients := w.sessions("STYLE="+style+" ID=a", fmt.Sprint("STYLE=", style, " ID=b PORT=", box.port()))
	w.establishRatchets([2]string{"a", "b"})
	payload := strings.Repeat("x", 1024)
	line := fmt.Sprintf("%.3s SEND SIZE=%d DESTINATION=%s\n%s", style, len(payload), w.destOf("b"), payload)
	if style != "RAW" {
		line = fmt.Sprintf("DATAGRAM SEND SIZE=%d DESTINATION=%s\n%s", len(payload), w.destOf("b"), payload)
	}
	send := func() error { _, err := clients["a"].Write([]byte(line)); return err }
	if byUDP {
		datagram := []byte("3.3 a " + w.destOf("b") + "\n" + payload)
		send = func() error { _, err := sender.WriteTo(datagram, sender.bridge); return err }
	}
	b.SetBytes(int64(len(payload)))
	b.ResetTimer()
	b.ReportMetric(float64(sendAndCountLost(b, box, send)), "lost")
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "datagrams/s")
}

// sendAndCountLost sends b.N datagrams, inFlight at a time, and returns how many were lost.
func sendAndCountLost(b *testing.B, box *udpClient, send func() error) (lost int) {
	slots := make(chan struct{}, inFlight)
	go func() {
		for range b.N {
			slots <- struct{}{}
			if err := send(); err != nil {
				b.Error(err)
				return
			}
		}
	}()
	buffer := make([]byte, 1<<16)
	for received := range b.N {
		box.SetReadDeadline(time.Now().Add(2 * time.Second))
		if _, _, err := box.ReadFrom(buffer); err != nil {
			return b.N - received
		}
		<-slots
	}
	return 0
}
