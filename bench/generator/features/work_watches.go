package main

import "context"

const streamsPerConnection = 100

type watcher interface {
	// Watch opens one stream with so many watches of a prefix, from a revision on. It counts their events in the
	// background until the context is canceled.
	watch(ctx context.Context, prefix string, watches int, from int64, events tally)
}

// Watchers delivers each put to size watchers, each with its own stream.
func watchers(s *setup, client watcher) trial {
	events, from := newTally(), s.store().revision()+1
	for number := range s.size {
		if number%streamsPerConnection == 0 {
			client = s.connect().(watcher)
		}
		client.watch(ctx, s.prefix("watch"), 1, from, events)
	}
	return s.notifying(events)
}

// Watches delivers each put to size watches on one stream.
func watches(s *setup, client watcher) trial {
	events := newTally()
	client.watch(ctx, s.prefix("watch"), s.size, s.store().revision()+1, events)
	return s.notifying(events)
}

func (s *setup) notifying(events tally) trial {
	writer := s.client.(basicStore)
	return trial{call: func(_, _ int) {
		writer.put(s.prefix("watch")+"key", s.value)
		events.take(s.size)
	}}
}

// CatchUp replays size revisions to a new watch.
func catchUp(s *setup, client watcher) trial {
	from, keys := s.store().revision()+1, numbered(s.prefix("watch"), s.size)
	each(s.size, setupCallers, func(number int) { s.store().put(keys[number], s.value) })
	return trial{call: func(_, _ int) {
		watching, cancel := context.WithCancel(ctx)
		defer cancel()
		events := newTally()
		client.watch(watching, s.prefix("watch"), 1, from, events)
		events.take(s.size)
	}}
}

// CountInBackground adds what receive returns to a tally. Only the end of the context may end the stream.
func countInBackground(ctx context.Context, arrivals tally, receive func() (int, error)) {
	go func() {
		for {
			count, err := receive()
			if ctx.Err() != nil {
				return
			}
			check(err)
			arrivals.add(count)
		}
	}()
}
