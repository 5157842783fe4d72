// The calls that name a datacenter. The node is in dc1, which is linked to dc2 with the server dc2-1.
package main

import (
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/consul/api/v2"
)

func datacenters(client *api.Client) {
	read, write := &api.QueryOptions{Datacenter: "dc2"}, &api.WriteOptions{Datacenter: "dc2"}
	names, err := client.Catalog().Datacenters()
	must(err)
	expect(slices.Equal(names, []string{"dc1", "dc2"}), "both datacenters are listed: %v", names)
	members, err := client.Agent().Members(true)
	must(err)
	maps, err := client.Coordinate().Datacenters()
	must(err)
	expect(len(members) == 2 && len(maps) == 2, "both servers are listed: %v %v", members, maps)

	register := func(id string) {
		service := &api.AgentService{ID: id, Service: "web", Port: 7}
		_, err := client.Catalog().Register(
			&api.CatalogRegistration{Datacenter: "dc2", Node: "far", Address: "10.0.0.7", Service: service}, write)
		must(err)
	}
	register("web-1")
	found, meta, err := client.Health().Service("web", "", true, read)
	must(err)
	expect(len(found) == 1 && found[0].Node.Datacenter == "dc2", "the instance is in dc2: %v", found)
	go register("web-2")
	for len(found) < 2 {
		found, meta, err = client.Health().Service("web", "", true,
			&api.QueryOptions{Datacenter: "dc2", WaitIndex: meta.LastIndex, WaitTime: time.Minute})
		must(err)
	}

	query := api.ServiceQuery{Service: "web", Failover: api.QueryFailoverOptions{NearestN: 1}}
	id, _, err := client.PreparedQuery().Create(&api.PreparedQueryDefinition{Service: query}, nil)
	must(err)
	result, _, err := client.PreparedQuery().Execute(id, nil)
	must(err)
	expect(result.Datacenter == "dc2" && result.Failovers == 1 && len(result.Nodes) == 2, "it fails over: %v", result)

	config := api.DefaultConfig()
	config.Datacenter = "dc2"
	remote, err := api.NewClient(config)
	must(err)
	lock, err := remote.LockOpts(&api.LockOptions{Key: "lock", SessionOpts: &api.SessionEntry{Node: "dc2-1", TTL: "15s"}})
	must(err)
	_, err = lock.Lock(nil)
	must(err)
	there, _, err := client.KV().Get("lock", read)
	must(err)
	here, _, err := client.KV().Get("lock", nil)
	must(err)
	expect(there != nil && there.Session != "" && here == nil, "the lock is held in dc2: %v %v", there, here)
	must(lock.Unlock())
	snapshot, _, err := remote.Snapshot().Save(nil)
	must(err)
	must(snapshot.Close())
	raft, err := remote.Operator().RaftGetConfiguration(nil)
	must(err)
	expect(raft.Servers[0].Node == "dc2-1", "the server is that of dc2: %v", raft.Servers[0])
	_, _, err = client.KV().Get("lock", &api.QueryOptions{Datacenter: "nope"})
	expect(err != nil && strings.Contains(err.Error(), "No path to datacenter"), "an unknown name fails: %v", err)
}
