//go:build all

package main

import "github.com/hibiken/asynq"

func init() { libraries["asynq"] = connectAsynq }

// A write enqueues a task. The key is its queue, and the value its ID.
func connectAsynq(to target) (*connection, error) {
	client := asynq.NewClient(map[string]asynq.RedisConnOpt{
		"standalone": asynq.RedisClientOpt{Addr: to.addresses[0], TLSConfig: to.tls, Username: to.user, Password: to.password},
		"sentinel": asynq.RedisFailoverClientOpt{
			MasterName: master, SentinelAddrs: to.addresses, TLSConfig: to.tls,
			Username: to.user, Password: to.password, SentinelUsername: to.user, SentinelPassword: to.password,
		},
		"cluster": asynq.RedisClusterClientOpt{Addrs: to.addresses, TLSConfig: to.tls, Username: to.user, Password: to.password},
	}[to.mode])
	push := func(key, value string) error {
		_, err := client.Enqueue(asynq.NewTask("count", nil), asynq.Queue(key), asynq.TaskID(value))
		return err
	}
	return &connection{push, client.Close}, nil
}
