package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
)

// Web makes HTTP/1.1 requests, with a connection for each caller.
type web struct {
	base   string
	client *http.Client
}

func newWeb(address string, callers int) web {
	return web{"http://" + address, &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}}
}

// Request copies the body of a successful response.
func (w web) request(method, path string, body io.Reader, into io.Writer) int {
	response := must(w.client.Do(must(http.NewRequestWithContext(ctx, method, w.base+path, body))))
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		log.Fatalf("%s %s: %s: %s", method, path, response.Status, must(io.ReadAll(response.Body)))
	}
	return int(must(io.Copy(into, response.Body)))
}

// A reply has the fields of JSON responses that the works need. Both systems use protobuf's JSON mapping.
type reply struct {
	Kvs     []struct{ Key, Value []byte }
	Entries []struct{ Message struct{ Payload []byte } }
	Media   struct {
		Ref struct {
			SizeBytes int `json:",string"`
		}
	}
	NextPageToken string
	Value         int64 `json:",string"`
}

func (w web) decoded(method, path string, body []byte) (found reply) {
	var response bytes.Buffer
	w.request(method, path, bytes.NewReader(body), &response)
	check(json.Unmarshal(response.Bytes(), &found))
	return found
}

// Rest calls kvraft's gateway.
type rest struct{ web }

func newREST(s *setup) any { return rest{newWeb(s.front, s.callers)} }

func (r rest) put(key, value string) {
	r.request("PUT", "/v1/keys/"+key, strings.NewReader(value), io.Discard)
}

func (r rest) get(key string) int { return r.request("GET", "/v1/keys/"+key, nil, io.Discard) }

func (r rest) list(prefix string) (keys int) {
	query := url.Values{"range.prefix": {prefix}, "page_size": {fmt.Sprint(pageMax)}}
	for {
		page := r.decoded("GET", "/v1/keys?"+query.Encode(), nil)
		if keys += len(page.Kvs); page.NextPageToken == "" {
			return keys
		}
		query.Set("page_token", page.NextPageToken)
	}
}

func (r rest) increment(key string) int64 {
	return r.decoded("POST", "/v1/keys:increment", must(json.Marshal(map[string][]byte{"key": []byte(key)}))).Value
}

func (r rest) send(m message) {
	r.decoded("POST", "/v1/messages", must(protojson.Marshal(m.request())))
}

func (r rest) history(user, peer string, limit int) int {
	return len(r.decoded("GET", fmt.Sprintf("/v1/users/%s/history?peer_id=%s&page_size=%d", user, peer, limit), nil).Entries)
}

func (r rest) upload(user, id string, content []byte) int {
	path := fmt.Sprintf("/v1/users/%s/media?media_id=%s&sha256=%x", user, id, sha256.Sum256(content))
	return r.decoded("POST", path, content).Media.Ref.SizeBytes
}

func (r rest) download(user, id string) int {
	return r.request("GET", fmt.Sprintf("/v1/users/%s/media/%s/content", user, id), nil, io.Discard)
}
