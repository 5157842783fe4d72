// Uses Consul's official Go client: registration without weights, locks, config entries and watches. Prints a line per
// step. Between "first" and "second" the test kills the node, starts it again, and writes the watched key.
//
// With the argument "resources", it makes the calls of Terraform's Consul provider instead, and with "datacenters" those
// that name a datacenter.
//
// The environment names the node and the token: CONSUL_HTTP_ADDR, CONSUL_HTTP_TOKEN.
package main

import (
	"fmt"
	"log"
	"os"
	"time"

	"github.com/hashicorp/consul/api/v2"
	"github.com/hashicorp/consul/api/v2/watch"
)

func main() {
	if os.Getenv("CONSUL_HTTP_ADDR") == "" {
		log.Fatal("CONSUL_HTTP_ADDR must name the node")
	}
	client, err := api.NewClient(api.DefaultConfig())
	must(err)
	if len(os.Args) > 1 && os.Args[1] == "resources" {
		resources(client)
		return
	}
	if len(os.Args) > 1 && os.Args[1] == "datacenters" {
		datacenters(client)
		return
	}
	registration(client)
	fmt.Println("registration")
	locks(client)
	fmt.Println("locks")
	entries(client)
	fmt.Println("entries")
	watches(client)
	// The node has been killed and started since the last lock.
	locks(client)
	instances, _, err := client.Catalog().Service("go-outside", "", nil)
	must(err)
	expect(len(instances) == 1, "the registration survives: %v", instances)
	fmt.Println("done")
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func expect(holds bool, format string, values ...any) {
	if !holds {
		log.Fatalf(format, values...)
	}
}

// The client sends weights of 0 when a program sets none; Consul stores 1 and 1.
func registration(client *api.Client) {
	outside := func(name string) *api.AgentService { return &api.AgentService{ID: name, Service: name, Port: 7} }
	_, err := client.Catalog().Register(
		&api.CatalogRegistration{Node: "outside", Address: "10.0.0.7", Service: outside("go-outside")}, nil)
	must(err)
	set := api.ServiceTxnOp{Verb: api.ServiceSet, Node: "outside", Service: *outside("go-txn")}
	done, answer, _, err := client.Txn().Txn(api.TxnOps{{Service: &set}}, nil)
	must(err)
	expect(done, "the transaction is applied: %v", answer.Errors)
	for _, name := range []string{"go-outside", "go-txn"} {
		found, _, err := client.Catalog().Service(name, "", nil)
		must(err)
		expect(len(found) == 1 && found[0].ServiceWeights == api.Weights{Passing: 1, Warning: 1}, "%s: %v", name, found)
	}
	own := &api.AgentServiceRegistration{Name: "go", Port: 8, Check: &api.AgentServiceCheck{TTL: "10m"}}
	must(client.Agent().ServiceRegister(own))
	must(client.Agent().UpdateTTL("service:go", "ready", api.HealthPassing))
	healthy, _, err := client.Health().Service("go", "", true, nil)
	must(err)
	expect(len(healthy) == 1 && healthy[0].Service.Port == 8, "the healthy instance is found: %v", healthy)
}

func locks(client *api.Client) {
	lock := func() *api.Lock {
		// The delay applies when a holder loses its session.
		options := &api.LockOptions{Key: "go/lock", LockDelay: time.Millisecond}
		lock, err := client.LockOpts(options)
		must(err)
		return lock
	}
	first, second := lock(), lock()
	lost, err := first.Lock(nil)
	must(err)
	expect(lost != nil, "the lock is held")
	held := make(chan error)
	go func() {
		_, err := second.Lock(nil)
		held <- err
	}()
	select {
	case <-held:
		log.Fatal("the lock has two holders")
	case <-time.After(100 * time.Millisecond):
	}
	must(first.Unlock())
	must(<-held)
	must(second.Unlock())
}

// Entries come back as they were written; durations are numbers.
func entries(client *api.Client) {
	entries := client.ConfigEntries()
	set := func(entry api.ConfigEntry) {
		done, _, err := entries.Set(entry, nil)
		must(err)
		expect(done, "%s is written", entry.GetKind())
	}
	get := func(kind string) api.ConfigEntry {
		entry, _, err := entries.Get(kind, "go", nil)
		must(err)
		return entry
	}
	health := &api.PassiveHealthCheck{Interval: 7 * time.Second, MaxFailures: 3}
	limits := &api.UpstreamConfiguration{Defaults: &api.UpstreamConfig{PassiveHealthCheck: health}}
	set(&api.ServiceConfigEntry{Kind: api.ServiceDefaults, Name: "go", Protocol: "http", UpstreamConfig: limits})
	defaults := get(api.ServiceDefaults).(*api.ServiceConfigEntry)
	found := defaults.UpstreamConfig.Defaults.PassiveHealthCheck.Interval
	expect(found == 7*time.Second, "the interval is %v", found)

	cookie := api.HashPolicy{Field: "cookie", FieldValue: "c", CookieConfig: &api.CookieConfig{TTL: time.Minute}}
	balancer := &api.LoadBalancer{Policy: "maglev", HashPolicies: []api.HashPolicy{cookie}}
	set(&api.ServiceResolverConfigEntry{Kind: api.ServiceResolver, Name: "go", LoadBalancer: balancer})
	resolver := get(api.ServiceResolver).(*api.ServiceResolverConfigEntry)
	found = resolver.LoadBalancer.HashPolicies[0].CookieConfig.TTL
	expect(found == time.Minute, "the lifetime of the cookie is %v", found)

	listener := api.APIGatewayListener{Name: "web", Port: 8443, Protocol: "http"}
	set(&api.APIGatewayConfigEntry{Kind: api.APIGateway, Name: "go", Listeners: []api.APIGatewayListener{listener}})
	gateway := get(api.APIGateway).(*api.APIGatewayConfigEntry)
	expect(len(gateway.Listeners) == 1 && gateway.Listeners[0].Port == 8443, "the gateway is %v", gateway)
}

// Prints the value of a key at every change, until it is "second".
func watches(client *api.Client) {
	_, err := client.KV().Put(&api.KVPair{Key: "go/watched", Value: []byte("first")}, nil)
	must(err)
	plan, err := watch.Parse(map[string]any{"type": "key", "key": "go/watched"})
	must(err)
	plan.Handler = func(_ uint64, found any) {
		pair, ok := found.(*api.KVPair)
		expect(ok && pair != nil, "the key exists: %v", found)
		fmt.Println(string(pair.Value))
		if string(pair.Value) == "second" {
			plan.Stop()
		}
	}
	must(plan.RunWithClientAndHclog(client, nil))
}
