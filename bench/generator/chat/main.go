// Chat simulates users who chat through one system, each over their own connection:
//
//	chat -system kvraft-rest -endpoints 127.0.0.1:8080 -users users.txt
//
// It reads one JSON command per line from standard input, and prints a report as one line of JSON after each.
// `bench/chat` composes its scenarios from these commands. `workload.go` is the workload, `ledger.go` verifies it,
// and one file per system adapts it.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

// Systems maps a name to a function that prepares the system and returns the constructor of its devices.
var systems = map[string]func(endpoints []string) (func(*user) device, error){
	"centrifugo":    centrifugoDevices,
	"ejabberd":      xmppDevices,
	"kvraft-sdk":    appDevices,
	"kvraft-rest":   restDevices,
	"kvraft-device": protocolDevices,
	keysSystem:      keyOwners,
}

var (
	system           = flag.String("system", "", strings.Join(slices.Sorted(maps.Keys(systems)), ", "))
	endpoints        = flag.String("endpoints", "", "comma-separated host:port of each server that accepts devices")
	usersFile        = flag.String("users", "", "file with a user ID, their cell and a token for each of one or two devices on each line")
	payloadBytes     = flag.Int("payload-bytes", 256, "size of a message, more than 8")
	queuedReceipts   = flag.Bool("queued-receipts", false, "have kvraft queue read receipts, so that none is missed")
	deliveryReceipts = flag.Bool("delivery-receipts", false, "also request a delivery receipt from kvraft")
	realistic        = flag.Bool("realistic", false, "run the load of realistic.go, which needs teams and two devices")
	pings            = flag.Bool("pings", true, "with -realistic: whether kvraft's idle devices ping")
	encrypted        = flag.Bool("encrypted", false, "with -realistic: whether kvraft's devices act as those of an encrypted chat")
	sdkScript        = flag.String("sdk", "", "for kvraft-sdk: the path of sdk/main.mjs")
)

type command struct {
	// One of:
	//   - "connect" connects the first Users users.
	//   - "start" starts the load in the background.
	//   - "run" runs the load for Count messages.
	//   - "stop" stops it and waits for the messages in flight.
	//   - "group" creates a group of the first Users users.
	//   - "channel" creates a channel of them, whose posts are complete once they are delivered.
	//   - "teams" puts each connected user into a group of 10, for a mixed or realistic load.
	//   - "broadcast" sends one message to the newest group and waits until all members have read it.
	//   - "reset" starts a new measurement interval.
	//   - "report" only reports.
	Do    string `json:"do"`
	Users int    `json:"users"`
	load
}

func main() {
	flag.Parse()
	if systems[*system] == nil || *endpoints == "" || *usersFile == "" || *payloadBytes <= 8 || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := serve(); err != nil {
		fatal(err)
	}
}

func fatal(err error) {
	fmt.Fprintln(os.Stderr, "generator:", err)
	os.Exit(1)
}

func serve() error {
	lines, err := os.ReadFile(*usersFile)
	if err != nil {
		return err
	}
	newDevice, err := systems[*system](strings.Split(*endpoints, ","))
	if err != nil {
		return err
	}
	w := newWorkload(*payloadBytes)
	w.isRealistic = *realistic
	for line := range strings.Lines(string(lines)) {
		id, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		cell, tokens, _ := strings.Cut(rest, " ")
		token, tabletToken, hasTablet := strings.Cut(tokens, " ")
		u := w.addUser(id, token, newDevice)
		u.cell = cell
		if hasTablet {
			u.addTablet(tabletToken, newDevice)
		}
	}
	commands, reports := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	commands.DisallowUnknownFields()
	for {
		var next command
		if err := commands.Decode(&next); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := w.execute(next); err != nil {
			return fmt.Errorf("%s: %w", next.Do, err)
		}
		if err := reports.Encode(w.report()); err != nil {
			return err
		}
	}
}

func (w *workload) execute(c command) error {
	switch c.Do {
	case "connect":
		return w.connect(c.Users)
	case "start":
		return w.start(c.load)
	case "run":
		return w.run(c.load)
	case "teams":
		return w.createTeams()
	case "stop":
		w.stop()
	case "group", "channel":
		w.isChannel = c.Do == "channel"
		return w.createGroup(c.Users)
	case "broadcast":
		return w.broadcast()
	case "reset":
		w.meter.reset()
	case "report":
	default:
		return errors.New("unknown command")
	}
	return nil
}
