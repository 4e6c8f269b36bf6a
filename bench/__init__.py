"""The side-by-side benchmark (`make bench`): alternate upstream etcd and Quorate on one machine and print ratios."""
