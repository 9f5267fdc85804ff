package kvraft

import (
	"fmt"
	"runtime"
	"sync"
	"weak"
)

// Details holds the parts of an Error that are not comparable. Errors with equal details share one
// instance, so do not modify it.
type Details struct {
	// Metadata holds the server's details, such as "missing_devices" and "extra_devices" with DeviceListStale.
	Metadata map[string]string
}

var (
	noDetails = &Details{}
	// liveDetails maps formatted metadata to a weak pointer to its Details.
	liveDetails sync.Map
)

// detailsOf returns the same pointer for equal metadata, so that equal errors compare equal with ==.
func detailsOf(metadata map[string]string) *Details {
	if len(metadata) == 0 {
		return noDetails
	}
	key, created := fmt.Sprintf("%q", metadata), &Details{Metadata: metadata} // fmt sorts the keys
	for {
		entry, loaded := liveDetails.LoadOrStore(key, weak.Make(created))
		if !loaded {
			runtime.AddCleanup(created, func(key string) { liveDetails.CompareAndDelete(key, entry) }, key)
			return created
		}
		if existing := entry.(weak.Pointer[Details]).Value(); existing != nil {
			return existing
		}
		liveDetails.CompareAndDelete(key, entry)
	}
}
