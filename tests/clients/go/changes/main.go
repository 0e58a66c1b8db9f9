// CHANGES through the generic call of go-redis: a wait that times out, and a change.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/redis/go-redis/v9"
)

func main() {
	ctx := context.Background()
	client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:21932"})
	changes := func(cursor any) []any {
		reply, err := client.Do(ctx, "CHANGES", cursor, "BLOCK", 1000).Slice()
		if err != nil {
			log.Fatal(err)
		}
		return reply
	}
	cursor := changes("$")[0]
	client.Set(ctx, "go", 1, 0)
	fmt.Println(changes(cursor)[1].([]any)[0].([]any)[2:]...)
}
