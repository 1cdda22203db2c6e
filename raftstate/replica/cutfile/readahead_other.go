//go:build !linux

package cutfile

import bolt "go.etcd.io/bbolt"

func allowReadahead(*bolt.DB) {}
