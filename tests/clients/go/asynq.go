//go:build all

package main

import "github.com/hibiken/asynq"

func init() { libraries["asynq"] = connectAsynq }

// A write enqueues a task. The key is its queue, and the value its ID.
func connectAsynq(to target) (push, error) {
	client := asynq.NewClient(map[string]asynq.RedisConnOpt{
		"standalone": asynq.RedisClientOpt{Addr: to.addresses[0], TLSConfig: to.tls},
		"sentinel":   asynq.RedisFailoverClientOpt{MasterName: master, SentinelAddrs: to.addresses, TLSConfig: to.tls},
		"cluster":    asynq.RedisClusterClientOpt{Addrs: to.addresses, TLSConfig: to.tls},
	}[to.mode])
	return func(key, value string) error {
		_, err := client.Enqueue(asynq.NewTask("count", nil), asynq.Queue(key), asynq.TaskID(value))
		return err
	}, nil
}
