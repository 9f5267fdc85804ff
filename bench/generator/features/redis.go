package main

import (
	"time"

	"github.com/redis/go-redis/v9"

	"kvraft.dev/bench/generator/connect"
)

// RedisStore uses the usual data structure for each work. It reads from the primary, and a write waits for two fsyncs.
type redisStore struct{ client *redis.Client }

func newRedis(s *setup) any { return redisStore{connect.RedisPrimary(s.endpoints, s.callers)} }

func (r redisStore) write(add func(redis.Pipeliner)) { check(connect.WriteDurably(ctx, r.client, add)) }

func (r redisStore) putExpiring(key, value string) {
	r.write(func(commands redis.Pipeliner) { commands.Set(ctx, key, value, ttl) })
}

func (r redisStore) touch(key string) int {
	var value *redis.StringCmd
	r.write(func(commands redis.Pipeliner) { value = commands.GetEx(ctx, key, ttl) })
	return len(value.Val())
}

func (r redisStore) count(prefix string) int {
	return len(must(r.client.Keys(ctx, prefix+"*").Result()))
}

func (r redisStore) increment(key string) int64 {
	var value *redis.IntCmd
	r.write(func(commands redis.Pipeliner) { value = commands.Incr(ctx, key) })
	return value.Val()
}

func members(users []string) []any {
	found := make([]any, len(users))
	for number, user := range users {
		found[number] = user
	}
	return found
}

func (r redisStore) register(users []string) {
	r.write(func(commands redis.Pipeliner) { commands.SAdd(ctx, "users", members(users)...) })
}

func (r redisStore) countUsers(candidates []string) (users int) {
	for _, isUser := range must(r.client.SMIsMember(ctx, "users", members(candidates)...).Result()) {
		if isUser {
			users++
		}
	}
	return users
}

// SetOnline gives each user a key that expires.
func (r redisStore) setOnline(users []string) {
	r.write(func(commands redis.Pipeliner) {
		for _, user := range users {
			commands.Set(ctx, user, device, ttl)
		}
	})
}

func countPresent(values []any) (present int) {
	for _, value := range values {
		if value != nil {
			present++
		}
	}
	return present
}

func (r redisStore) countOnline(_ string, users []string) int {
	return countPresent(must(r.client.MGet(ctx, users...).Result()))
}

func (r redisStore) uploadContacts(user string, contacts []string, name string) {
	fields := make([]string, 0, 2*len(contacts))
	for _, id := range contacts {
		fields = append(fields, id, name)
	}
	r.write(func(commands redis.Pipeliner) { commands.HSet(ctx, contactPrefix(user), fields) })
}

func (r redisStore) countContacts(user, name string) (count int) {
	for _, found := range must(r.client.HGetAll(ctx, contactPrefix(user)).Result()) {
		if found == name {
			count++
		}
	}
	return count
}

// Keep appends to the conversation's stream, and updates the user's sorted set of conversations and their last messages.
func (r redisStore) keep(m message) {
	r.write(func(commands redis.Pipeliner) {
		fields := []string{"id", m.id, "from", m.from, "payload", m.payload}
		commands.XAdd(ctx, &redis.XAddArgs{Stream: historyPrefix(m.to, m.from), Values: fields})
		commands.ZAdd(ctx, "conversations/"+m.to, redis.Z{Score: float64(time.Now().UnixMicro()), Member: m.from})
		commands.HSet(ctx, "last/"+m.to, m.from, m.payload)
	})
}

func (r redisStore) history(user, peer string, limit int) int {
	return len(must(r.client.XRevRangeN(ctx, historyPrefix(user, peer), "+", "-", int64(limit)).Result()))
}

func (r redisStore) conversations(user string, limit int) int {
	peers := must(r.client.ZRevRange(ctx, "conversations/"+user, 0, int64(limit-1)).Result())
	return countPresent(must(r.client.HMGet(ctx, "last/"+user, peers...).Result()))
}
