package servicetest_test

import (
	"context"
	"io"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/test/switches"
)

// directoryPage returns a service whose page is its state directory. If it is lazy, only a visitor makes it ask for that.
func directoryPage(isLazy bool) backend.Service {
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		ask := sync.OnceValues(func() (string, error) { return backend.StateDirectory(ctx) })
		if !isLazy {
			ask()
		}
		return backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			dir, _ := ask()
			io.WriteString(w, dir)
		})).Serve(ctx, node)
	})
}

// countPages returns how many of 12 new visitors get each page.
func countPages(world *servicetest.World) (pages map[string]int, total int) {
	pages = map[string]int{}
	for range 12 {
		client := world.Unpublished().Client()
		client.Timeout = time.Minute
		if response, err := client.Get("http://" + world.Address(80)); err == nil {
			body, _ := io.ReadAll(response.Body)
			response.Body.Close()
			pages[string(body)]++
			total++
		}
	}
	return pages, total
}

func chosenOf(world *servicetest.World) (chosen []int) {
	for i, h := range world.Hosts() {
		if backend.DutyOf(h).Chosen {
			chosen = append(chosen, i)
		}
	}
	return chosen
}

func TestOneBackendServesData(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, isLazy := range map[string]bool{"at the start": false, "for a visitor": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				world := servicetest.Start(t, directoryPage(isLazy), servicetest.Options{Backends: 3})
				if pages, total := countPages(world); len(pages) != 1 || total != 12 {
					t.Fatalf("pages = %v, want one directory for all 12 visitors", pages)
				}
				chosen := chosenOf(world)
				if len(chosen) != 1 || (!isLazy && chosen[0] != 0) {
					t.Fatalf("chosen backends = %v, want one, and the first unless a visitor has decided", chosen)
				}
				if duty := backend.DutyOf(world.Hosts()[chosen[0]]); !duty.OneAtATime {
					t.Errorf("duty = %+v, want OneAtATime", duty)
				}

				world.KillBackend((chosen[0] + 1) % 3)
				if _, total := countPages(world); total != 12 {
					t.Errorf("pages after the loss of another backend = %d, want 12", total)
				}
				world.KillBackend(chosen[0])
				if pages, _ := countPages(world); len(pages) > 0 {
					t.Errorf("pages after the loss of the data = %v, want none", pages)
				}
			})
		})
	}
}

func TestAllBackendsServe(t *testing.T) {
	for kind, c := range map[string]struct {
		service backend.Service
		options servicetest.Options
	}{
		"unmanaged data": {directoryPage(false), servicetest.Options{Backends: 3, UnmanagedData: true}},
		"stock routers":  {directoryPage(false), servicetest.Options{Backends: 3, StockRouters: true}},
		"no data":        {name("page"), servicetest.Options{Backends: 3}},
	} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				world := servicetest.Start(t, c.service, c.options)
				synctest.Wait()
				if chosen := chosenOf(world); len(chosen) != 3 {
					t.Errorf("chosen backends = %v, want all", chosen)
				}
				world.KillBackend(0)
				if _, total := countPages(world); total != 12 {
					t.Errorf("pages after the loss of a backend = %d, want 12", total)
				}
			})
		})
	}
}
