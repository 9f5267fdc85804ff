package main

import (
	"context"
	"fmt"
)

const (
	mailboxes = 1_000
	// Window is the default number of unacknowledged messages in kvraft's libraries.
	window = 100
)

// A message has an ID by which the system discards a duplicate.
type message struct{ id, from, to, payload string }

type sender interface {
	send(message)
}

type queues interface {
	// Queued returns the number of messages for these users, who are all recipients of this process.
	queued(users []string) int
}

type receiver interface {
	sender
	openInbox(user string) inbox
}

type inbox interface {
	// Receive counts and acknowledges messages in the background, until the context is canceled.
	receive(ctx context.Context, messages tally)
	// IsEmpty reports whether all messages are acknowledged.
	isEmpty() bool
}

type groupSender interface {
	// CreateGroup returns a function that sends a message, and returns when it is in the queue of every member.
	createGroup(id, owner string, members []string, isChannel bool) func(message)
}

type archive interface {
	// Keep adds a message to the history of its conversation.
	keep(message)
}

type historyReader interface {
	// History reads the newest messages of a conversation, and returns their number.
	history(user, peer string, limit int) int
}

type conversationReader interface {
	// Conversations reads the newest conversations with their last messages, and returns their number.
	conversations(user string, limit int) int
}

func (s *setup) message(number int, from, to string) message {
	return message{id: fmt.Sprintf("%s-%d", s.name, number), from: from, to: to, payload: s.value}
}

func send(s *setup, client sender) trial {
	from, users := s.user("sender"), s.registered(mailboxes)
	return trial{
		call:   func(_, number int) { client.send(s.message(number, from, users[number%mailboxes])) },
		verify: func(calls int) { expect("messages", s.native.(queues).queued(users[:min(calls, mailboxes)]), calls) },
	}
}

// Deliver sends one message at a time to a connected receiver, and waits for its arrival.
func deliver(s *setup, client receiver) trial {
	from, user, messages := s.user("sender"), s.registered(1)[0], newTally()
	inbox := client.openInbox(user)
	inbox.receive(ctx, messages)
	return trial{
		call: func(_, number int) {
			client.send(s.message(number, from, user))
			messages.take(1)
		},
		verify: func(int) { await(inbox.isEmpty) },
	}
}

// Drain receives and acknowledges size messages that wait in a queue.
func drain(s *setup, client receiver) trial {
	var inbox inbox
	round := 0
	return trial{
		prepare: func() {
			round++
			user := s.user(round)
			s.native.(registry).register([]string{user})
			each(s.size, setupCallers, func(number int) {
				client.send(s.message(round*s.size+number, s.user("sender"), user))
			})
			inbox = client.openInbox(user)
		},
		call: func(_, _ int) {
			receiving, cancel := context.WithCancel(ctx)
			defer cancel()
			messages := newTally()
			inbox.receive(receiving, messages)
			messages.take(s.size)
			await(inbox.isEmpty)
		},
	}
}

func sendToGroup(s *setup, client groupSender) trial { return s.fanningOut(client, false) }

func postToChannel(s *setup, client groupSender) trial { return s.fanningOut(client, true) }

func (s *setup) fanningOut(client groupSender, isChannel bool) trial {
	group, owner, members := s.user("group"), s.owner(), s.registered(s.size)
	post := client.createGroup(group, owner, members, isChannel)
	return trial{
		call:   func(_, number int) { post(s.message(number, owner, group)) },
		verify: func(calls int) { expect("messages", s.native.(queues).queued(members), calls*s.size) },
	}
}

func history(s *setup, client historyReader) trial {
	users := s.registered(2)
	each(2*s.size, setupCallers, func(number int) { s.native.(archive).keep(s.message(number, users[1], users[0])) })
	return trial{call: func(_, _ int) { expect("messages", client.history(users[0], users[1], s.size), s.size) }}
}

func conversations(s *setup, client conversationReader) trial {
	users := s.registered(1 + s.size)
	each(s.size, setupCallers, func(number int) {
		s.native.(archive).keep(s.message(number, users[1+number], users[0]))
	})
	return trial{call: func(_, _ int) { expect("conversations", client.conversations(users[0], s.size), s.size) }}
}
