package main

import (
	"errors"
	"fmt"
)

// Keys is how many are written, and read: the first second of puts has written them all.
const keys = 1_000

// CounterKey is what all callers increment.
const counterKey = "counter"

var errNoValue = errors.New("the key has no value: put first")

// KeyOf returns the key of an operation.
func keyOf(number uint64) string {
	return fmt.Sprintf("key%08d", number%keys)
}

// MessageID returns what no other message of any run has.
func (w *work) messageID(number uint64) string {
	return fmt.Sprintf("%s-%d", w.run, number)
}

func unserved(operation string) error {
	return fmt.Errorf("there is no %q of it", operation)
}
