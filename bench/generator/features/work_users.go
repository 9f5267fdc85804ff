package main

import (
	"fmt"
	"strconv"
)

type registry interface {
	// Register gives each user a device and a queue.
	register(users []string)
}

type sessionStore interface {
	registry
	leaser
	// OpenSession returns a function that closes the session.
	openSession(user string, lease int64) (closeSession func())
	// SessionLease returns the lease of a user's session.
	sessionLease(user string) int64
}

type directory interface {
	registry
	setOnline(users []string)
	countOnline(viewer string, users []string) int
	countUsers(candidates []string) int
}

type addressBook interface {
	// UploadContacts gives all these contacts a new name.
	uploadContacts(user string, contacts []string, name string)
	// CountContacts reads the address book, and returns the number of contacts with this name.
	countContacts(user, name string) int
}

type synchronizedBook interface {
	uploadContacts(user string, contacts []string, name string)
	// ChangedContacts returns the number of contacts that changed after a revision.
	changedContacts(user string, since int64) int
}

// User returns an ID that only this process uses. The secured nodes grant access to "user".
func (s *setup) user(name any) string { return fmt.Sprintf("user-%s-%v", s.name, name) }

func (s *setup) users(count int) []string { return numbered(s.user(""), count) }

// Registered returns so many new users.
func (s *setup) registered(count int) []string {
	users := s.users(count)
	s.native.(registry).register(users)
	return users
}

// Owner returns a new user who is not among the numbered ones.
func (s *setup) owner() string {
	user := s.user("owner")
	s.native.(registry).register([]string{user})
	return user
}

func openAndClose(s *setup, client sessionStore) trial {
	users, lease := s.registered(s.callers), client.grant()
	return trial{call: func(caller, _ int) {
		closeSession := client.openSession(users[caller], lease)
		closeSession()
	}}
}

func lookUpSession(s *setup, client sessionStore) trial {
	users, lease := s.registered(s.callers), client.grant()
	each(s.callers, setupCallers, func(caller int) { client.openSession(users[caller], lease) })
	return trial{call: func(caller, _ int) { expect("lease", client.sessionLease(users[caller]), lease) }}
}

func presence(s *setup, client directory) trial {
	users := s.registered(s.size)
	client.setOnline(users)
	viewer := s.user("viewer")
	return trial{call: func(_, _ int) { expect("online users", client.countOnline(viewer, users), s.size) }}
}

// FindUsers asks about size IDs, of which half are users.
func findUsers(s *setup, client directory) trial {
	users, candidates := s.registered((s.size+1)/2), s.users(s.size)
	return trial{call: func(_, _ int) { expect("users", client.countUsers(candidates), len(users)) }}
}

func listContacts(s *setup, client addressBook) trial {
	user := s.owner()
	client.uploadContacts(user, s.users(s.size), "Ada Lovelace")
	return trial{call: func(_, _ int) { expect("contacts", client.countContacts(user, "Ada Lovelace"), s.size) }}
}

// UploadContacts changes every contact in each call.
func uploadContacts(s *setup, client addressBook) trial {
	user, contacts := s.owner(), s.users(s.size)
	name := func(number int) string { return "Ada Lovelace " + strconv.Itoa(number) }
	return trial{
		call:   func(_, number int) { client.uploadContacts(user, contacts, name(number)) },
		verify: func(calls int) { expect("contacts", client.countContacts(user, name(calls-1)), s.size) },
	}
}

// SyncContacts finds the one contact that has changed among size.
func syncContacts(s *setup, client synchronizedBook) trial {
	user, contacts := s.owner(), s.users(s.size)
	client.uploadContacts(user, contacts, "Ada Byron")
	since := s.store().revision()
	client.uploadContacts(user, contacts[:1], "Ada Lovelace")
	return trial{call: func(_, _ int) { expect("changes", client.changedContacts(user, since), 1) }}
}
