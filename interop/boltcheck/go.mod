module stele/interop/boltcheck

go 1.27.0

require (
	github.com/coreos/bbolt v1.3.1-coreos.6
	go.etcd.io/bbolt v1.5.0
)

require golang.org/x/sys v0.45.0 // indirect
