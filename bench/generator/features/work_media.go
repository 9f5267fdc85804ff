package main

import (
	"crypto/rand"
	"strconv"
)

// Uploaders share the files, so that none exhausts their quota.
const uploaders = 16

// A fileStore verifies the SHA-256 of an upload, which the client computes.
type fileStore interface {
	// Upload returns the size of the stored file.
	upload(user, id string, content []byte) int
	// Download returns the number of bytes received.
	download(user, id string) int
}

func randomFile(size int) []byte {
	content := make([]byte, size)
	must(rand.Read(content))
	return content
}

func upload(s *setup, client fileStore) trial {
	users, content := s.registered(uploaders), randomFile(s.size)
	return trial{
		call: func(_, number int) {
			expect("bytes", client.upload(users[number%uploaders], strconv.Itoa(number), content), s.size)
		},
		verify: func(calls int) {
			last := calls - 1
			expect("bytes", client.download(users[last%uploaders], strconv.Itoa(last)), s.size)
		},
	}
}

func download(s *setup, client fileStore) trial {
	user := s.registered(1)[0]
	client.upload(user, "file", randomFile(s.size))
	return trial{call: func(_, _ int) { expect("bytes", client.download(user, "file"), s.size) }}
}
