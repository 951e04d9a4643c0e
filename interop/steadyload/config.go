package main

import (
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

type config struct {
	// The client URL of each member.
	Members []string `json:"members"`
	// The URLs that the clients use.
	Endpoints []string `json:"endpoints"`
	// The paths of the CA's certificate, and of the client's certificate and key. Nil without TLS.
	TLS      *[3]string `json:"tls"`
	Scenario scenario   `json:"scenario"`
}

// The following types have the fields of a scenario that concern clients. They are documented in
// crates/dev/bench/src/twin/scenario.rs.

type scenario struct {
	Seconds   float64    `json:"seconds"`
	PutsPerS  float64    `json:"puts_per_s"`
	ListsPerS float64    `json:"lists_per_s"`
	Preload   preload    `json:"preload"`
	Writers   []writer   `json:"writers"`
	Leases    []holders  `json:"leases"`
	Watchers  []watchers `json:"watchers"`
}

type preload struct {
	Keys          int `json:"keys"`
	Bytes         int `json:"bytes"`
	NeighborBytes int `json:"neighbor_bytes"`
}

type writer struct {
	PerS      float64 `json:"per_s"`
	Bytes     int     `json:"bytes"`
	LastBytes int     `json:"last_bytes"`
	Keys      int     `json:"keys"`
	Burst     int     `json:"burst"`
}

type holders struct {
	Count   int   `json:"count"`
	TTL     int64 `json:"ttl_s"`
	Clients int   `json:"clients"`
	Member  *int  `json:"member"`
	InLoop  bool  `json:"in_loop"`
}

type watchers struct {
	Kind    string  `json:"kind"`
	Count   int     `json:"count"`
	BehindS float64 `json:"behind_s"`
	Member  *int    `json:"member"`
}

func (c *config) connect(endpoints ...string) (client *clientv3.Client, err error) {
	settings := clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}
	if c.TLS != nil {
		files := transport.TLSInfo{TrustedCAFile: c.TLS[0], CertFile: c.TLS[1], KeyFile: c.TLS[2]}
		if settings.TLS, err = files.ClientConfig(); err != nil {
			return nil, err
		}
	}
	return clientv3.New(settings)
}

// streamFrom returns a new client whose stream begins at member, or else at the nth endpoint. The client has only
// that endpoint while open runs, and all of them afterwards. Round robin would pick a different member in each run,
// and the two runs of a scenario could not be compared.
func (c *config) streamFrom(member *int, n int, open func(*clientv3.Client) error) (*clientv3.Client, error) {
	first := c.Endpoints[n%len(c.Endpoints)]
	if member != nil {
		first = c.Members[*member]
	}
	client, err := c.connect(first)
	if err != nil {
		return nil, err
	}
	defer client.SetEndpoints(c.Endpoints...)
	return client, open(client)
}
