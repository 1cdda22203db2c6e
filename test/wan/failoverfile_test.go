//go:build linux

package wan

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"
)

// This file has both ends of the failover benchmark's downloads of a file.

const (
	filePath = "/file"
	// fileSize takes a visitor of the public profile a minute or more. The size is small, to spare the processor.
	fileSize = 2 << 20
	// A download begins between these times before the event, which then meets it in progress.
	earliestFileLead, latestFileLead = 50 * time.Second, 35 * time.Second
)

// fileContent returns the file, which a transferMeter can verify.
var fileContent = sync.OnceValue(func() []byte { return bytes.Repeat(content, fileSize/len(content)) })

// A fileServer serves the file for all machines of a trio. Its responses do not name the machine, so it records that instead.
type fileServer struct {
	firstMachines sync.Map // labels, by the query of the request
}

// handler returns the handler of the machine with that label.
func (s *fileServer) handler(label string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.firstMachines.LoadOrStore(r.URL.RawQuery, label)
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("ETag", `"file"`) // or the download would not continue
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(fileContent()))
	})
}

// firstMachine returns the label of the first machine that got a request with that query, or "".
func (s *fileServer) firstMachine(query string) string {
	value, _ := s.firstMachines.Load(query)
	label, _ := value.(string)
	return label
}

// downloadFileAcrossEvent repeats a download of the file until one is open, for each of the event's downloadMoments.
func (v *failoverVisit) downloadFileAcrossEvent(ctx context.Context) {
	start := v.event.start
	present := start.sleepUntil(ctx, between(-eventLead, -eventLead*2/3)) && v.loadPage(ctx, warmUpRole)
	for _, offset := range v.event.downloadMoments() {
		present = present && start.sleepUntil(ctx, offset-between(latestFileLead, earliestFileLead))
		for present && !start.hasPassed(offset-surveyLead) {
			v.downloadFile(ctx)
			present = sleep(ctx, retryDelay)
		}
	}
}

// downloadFile records one download, on one connection. It must begin within reloadTimeout, and may then pause for the visitor's patience.
func (v *failoverVisit) downloadFile(ctx context.Context) {
	sample := v.newSample(fileRole)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(reloadTimeout, cancel)
	defer timer.Stop()

	var meter transferMeter
	query := rand.Text()
	err := getFile(ctx, v.station.client, v.site.url("%s?%s", filePath, query), &meter, timerExtender{timer, *patienceFlag})

	sample.OK = err == nil
	sample.Wrong = errors.Is(err, errCorrupt)
	sample.Pause = meter.longestPause(v.event.start.at).Seconds()
	sample.Machine = v.event.files.firstMachine(query)
	if err != nil {
		sample.addFailure(ctx, meter.received(), err)
	}
	v.record(&sample)
}

// getFile copies the file to meter and progress. It returns errCorrupt if a byte differs, or a complete response has another size.
func getFile(ctx context.Context, client *http.Client, url string, meter *transferMeter, progress io.Writer) error {
	if err := get(ctx, client, url, io.MultiWriter(meter, progress)); err != nil {
		return err
	}
	if size := meter.received(); size != fileSize {
		return fmt.Errorf("%w: the response has %d bytes, want %d", errCorrupt, size, fileSize)
	}
	return nil
}

func TestGetFileTellsWrongFromBroken(t *testing.T) {
	file := fileContent()
	changed := slices.Clone(file)
	changed[fileSize-1]++

	for _, test := range []struct {
		name   string
		length int
		body   []byte
		want   error
	}{
		{"intact", fileSize, file, nil},
		{"cut", fileSize, file[:fileSize/2], io.ErrUnexpectedEOF},
		{"changed", fileSize, changed, errCorrupt},
		{"shorter", fileSize / 2, file[:fileSize/2], errCorrupt},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", fmt.Sprint(test.length))
			_, _ = w.Write(test.body) // the client reports errors
		}))
		err := getFile(t.Context(), server.Client(), server.URL, new(transferMeter), io.Discard)
		server.Close()

		if !errors.Is(err, test.want) {
			t.Errorf("%s file: getFile = %v, want %v", test.name, err, test.want)
		}
	}
}
