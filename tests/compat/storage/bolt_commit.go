// Commits one transaction to the bucket "key" with bbolt, and checks the file.
//
// The argument is the file. Each line of the input is "KEY VALUE" for a put, or "KEY" for a delete.
package main

import (
	"bufio"
	"log"
	"os"
	"strings"

	bolt "go.etcd.io/bbolt"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	db, err := bolt.Open(os.Args[1], 0o600, &bolt.Options{NoSync: true, NoGrowSync: true, NoFreelistSync: true})
	must(err)
	must(db.Update(func(tx *bolt.Tx) error {
		bucket := tx.Bucket([]byte("key"))
		lines := bufio.NewScanner(os.Stdin)
		for lines.Scan() {
			if key, value, isPut := strings.Cut(lines.Text(), " "); isPut {
				must(bucket.Put([]byte(key), []byte(value)))
			} else {
				must(bucket.Delete([]byte(key)))
			}
		}
		return lines.Err()
	}))
	must(db.View(func(tx *bolt.Tx) error { return <-tx.Check() }))
	must(db.Close())
}
