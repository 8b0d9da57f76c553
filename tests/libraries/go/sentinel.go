// A producer and a worker with redigo and FZambia/sentinel; see ../sentinel.py. Usage: sentinel producer|worker
package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/FZambia/sentinel"
	"github.com/gomodule/redigo/redis"
)

const (
	key   = "redigo"
	pause = 100 * time.Millisecond
)

func dial(addr string) (redis.Conn, error) {
	return redis.Dial("tcp", addr, redis.DialReadTimeout(10*time.Second))
}

// masterPool verifies the role of a connection before each use, as the library recommends.
func masterPool() *redis.Pool {
	sentinels := &sentinel.Sentinel{MasterName: "mymaster", Dial: dial}
	for _, port := range strings.Fields(os.Getenv("SENTINEL_PORTS")) {
		sentinels.Addrs = append(sentinels.Addrs, "127.0.0.1:"+port)
	}
	return &redis.Pool{
		MaxIdle: 1,
		Dial: func() (redis.Conn, error) {
			addr, err := sentinels.MasterAddr()
			if err != nil {
				return nil, err
			}
			return dial(addr)
		},
		TestOnBorrow: func(connection redis.Conn, _ time.Time) error {
			if !sentinel.TestRole(connection, "master") {
				return errors.New("not the master")
			}
			return nil
		},
	}
}

func call(pool *redis.Pool, command string, args ...interface{}) (interface{}, error) {
	connection := pool.Get()
	defer connection.Close()
	// The pool does not test a new connection.
	if connection.Err() == nil && !sentinel.TestRole(connection, "master") {
		return nil, errors.New("Sentinel has named a node that is not the master")
	}
	return connection.Do(command, args...)
}

func produce(pool *redis.Pool) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if _, err := call(pool, "RPUSH", key, strings.Fields(lines.Text())[0]); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println("ok")
		}
	}
}

func work(pool *redis.Pool) {
	for next := 0; ; time.Sleep(pause) {
		jobs, err := redis.Strings(call(pool, "LRANGE", key, next, -1))
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		for _, job := range jobs {
			fmt.Println("ran", job)
			next++
		}
	}
}

func main() {
	if os.Args[1] == "producer" {
		produce(masterPool())
	} else {
		work(masterPool())
	}
}
