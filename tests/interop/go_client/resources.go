// Makes the calls of Terraform's Consul provider for each of its resources: create, read, change, import and delete.
// Terraform plans a change whenever a value comes back in another form, and forgets a resource only when its read fails
// in the way that the provider knows.
package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/consul/api/v2"
)

// A key that signed no token.
const publicKey = `-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE4UF4WGkEC5Lu94iwrp1c8vh8gst9
YpsY5wmj2BcFUoY3NWTkQX/eGOtSsu4CzS8kuPO4rqIivVJE9P+PC73FCQ==
-----END PUBLIC KEY-----
`

func resources(client *api.Client) {
	agent, err := client.Agent().Self()
	must(err)
	for _, name := range []string{"Datacenter", "NodeID", "NodeName", "Revision", "Version"} {
		text, ok := agent["Config"][name].(string)
		expect(ok && (text != "" || name == "Revision"), "Config.%s is %v", name, agent["Config"][name])
	}
	datacenter := agent["Config"]["Datacenter"].(string)
	read, write := &api.QueryOptions{Datacenter: datacenter}, &api.WriteOptions{Datacenter: datacenter}
	keys(client.KV(), read, write)
	catalog(client, read, write)
	queries(client.PreparedQuery(), read, write)
	configuration(client.ConfigEntries(), read, write)
	intentions(client.Connect(), read, write)
	access(client.ACL(), read, write)
	operator(client, read, write)
}

func same(what string, found, wanted any) {
	expect(reflect.DeepEqual(found, wanted), "%s: found %+v, wanted %+v", what, found, wanted)
}

// A read that fails with one of these texts removes the resource from Terraform's state.
func gone(what string, err error, text string) {
	expect(err != nil && strings.Contains(err.Error(), text), "%s: the error is %v, wanted %q", what, err, text)
}

func keys(kv *api.KV, read *api.QueryOptions, write *api.WriteOptions) {
	put := func(key, value string, flags uint64) {
		_, err := kv.Put(&api.KVPair{Key: key, Value: []byte(value), Flags: flags}, write)
		must(err)
	}
	put("tf/one", "1", 7)
	put("tf/one", "2", 8)
	pair, _, err := kv.Get("tf/one", read)
	must(err)
	same("key", []any{string(pair.Value), pair.Flags}, []any{"2", uint64(8)})
	put("tf/prefix/a", "a", 0)
	put("tf/prefix/deep/b", "b", 0)
	pairs, _, err := kv.List("tf/prefix/", read)
	must(err)
	same("prefix", []string{pairs[0].Key, pairs[1].Key}, []string{"tf/prefix/a", "tf/prefix/deep/b"})
	_, err = kv.DeleteTree("tf/prefix/", write)
	must(err)
	_, err = kv.Delete("tf/one", write)
	must(err)
	pairs, _, err = kv.List("tf/", read)
	must(err)
	same("keys after the deletion", len(pairs), 0)
}

func catalog(client *api.Client, read *api.QueryOptions, write *api.WriteOptions) {
	catalog := client.Catalog()
	_, err := catalog.Register(&api.CatalogRegistration{Node: "tf-node", Address: "192.0.2.7",
		Datacenter: read.Datacenter, NodeMeta: map[string]string{"rack": "7"}}, write)
	must(err)
	// The server runs the checks of a node without an agent, so this one must pass.
	application := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer application.Close()
	definition := api.HealthCheckDefinition{HTTP: application.URL + "/health", Method: "PUT", TLSSkipVerify: true,
		Header: map[string][]string{"X-A": {"1", "2"}}, Interval: api.ReadableDuration(5 * time.Second),
		Timeout: api.ReadableDuration(time.Second), DeregisterCriticalServiceAfter: api.ReadableDuration(30 * time.Second)}
	check := &api.HealthCheck{Node: "tf-node", ServiceID: "tf-1", CheckID: "tf-check", Name: "health", Status: "passing",
		Definition: definition}
	for _, port := range []int{80, 81} {
		service := &api.AgentService{ID: "tf-1", Service: "tf", Address: "192.0.2.8", Port: port, Tags: []string{"a"},
			Meta: map[string]string{"external-source": "terraform"}}
		_, err = catalog.Register(&api.CatalogRegistration{Node: "tf-node", Address: "192.0.2.8",
			Datacenter: read.Datacenter, Service: service, Checks: api.HealthChecks{check}, SkipNodeUpdate: true}, write)
		must(err)
	}
	services, _, err := catalog.Service("tf", "", read)
	must(err)
	found := services[0]
	same("service", []any{len(services), found.ServicePort, found.Address, found.NodeMeta["rack"], found.ServiceMeta},
		[]any{1, 81, "192.0.2.7", "7", map[string]string{"external-source": "terraform"}})
	checks, _, err := client.Health().Checks("tf", read)
	must(err)
	checks[0].Definition.IntervalDuration, checks[0].Definition.TimeoutDuration = 0, 0
	checks[0].Definition.DeregisterCriticalServiceAfterDuration = 0
	same("check", checks[0].Definition, definition)
	near := &api.QueryOptions{Datacenter: read.Datacenter, Near: "_agent", NodeMeta: map[string]string{"rack": "7"}}
	healthy, _, err := client.Health().Service("tf", "a", true, near)
	must(err)
	same("healthy instances", len(healthy), 1)

	_, err = catalog.Deregister(&api.CatalogDeregistration{Datacenter: read.Datacenter, Node: "tf-node",
		ServiceID: "tf-1"}, write)
	must(err)
	_, err = catalog.Deregister(&api.CatalogDeregistration{Datacenter: read.Datacenter, Node: "tf-node",
		Address: "192.0.2.7"}, write)
	must(err)
	node, _, err := catalog.Node("tf-node", read)
	must(err)
	expect(node == nil, "the node is gone: %v", node)
}

func queries(queries *api.PreparedQuery, read *api.QueryOptions, write *api.WriteOptions) {
	query := &api.PreparedQueryDefinition{Name: "tf", DNS: api.QueryDNSOptions{TTL: "30s"},
		Service: api.ServiceQuery{Service: "tf-${match(1)}", Near: "_agent", OnlyPassing: true, Tags: []string{"a", "!b"},
			IgnoreCheckIDs: []string{"c"}, NodeMeta: map[string]string{"rack": "7"}, ServiceMeta: map[string]string{},
			Failover: api.QueryFailoverOptions{Datacenters: []string{"dc2"}, NearestN: 2}},
		Template: api.QueryTemplate{Type: "name_prefix_match", Regexp: "^tf-(.*)$", RemoveEmptyTags: true}}
	id, _, err := queries.Create(query, write)
	must(err)
	query.ID, query.Service.OnlyPassing = id, false
	_, err = queries.Update(query, write)
	must(err)
	found, _, err := queries.Get(id, read)
	must(err)
	// Empty maps are left out of answers.
	query.Service.ServiceMeta = found[0].Service.ServiceMeta
	same("prepared query", found[0], query)
	_, err = queries.Delete(id, write)
	must(err)
	_, _, err = queries.Get(id, read)
	gone("prepared query", err, "not found")
}

func configuration(entries *api.ConfigEntries, read *api.QueryOptions, write *api.WriteOptions) {
	written := []struct{ kind, name, fields string }{
		{"proxy-defaults", "global", `{"Config": {"local_connect_timeout_ms": 1500, "nested": {"a": [1, 2]}}}`},
		{"service-defaults", "tf", `{"Protocol": "http", "UpstreamConfig": {"Defaults": {"ConnectTimeoutMs": 700}}}`},
		{"service-defaults", "tf-admin", `{"Protocol": "http"}`},
		{"service-resolver", "tf", `{"DefaultSubset": "v1", "ConnectTimeout": "15s", "Subsets": {
			"v1": {"Filter": "Service.Meta.version == v1"}, "v2": {"Filter": "Service.Meta.version == v2"}}}`},
		{"service-splitter", "tf", `{"Splits": [{"Weight": 75, "ServiceSubset": "v1"}, {"Weight": 25, "ServiceSubset": "v2"}]}`},
		{"service-router", "tf", `{"Routes": [{"Match": {"HTTP": {"PathPrefix": "/admin"}},
			"Destination": {"Service": "tf-admin", "RequestTimeout": "3s"}}]}`},
		{"ingress-gateway", "tf-in", `{"TLS": {"Enabled": true},
			"Listeners": [{"Port": 8000, "Protocol": "http", "Services": [{"Name": "*"}]}]}`},
		{"terminating-gateway", "tf-out", `{"Services": [{"Name": "billing"}]}`},
		{"jwt-provider", "tf-tokens", `{"Issuer": "tf", "Forwarding": {"HeaderName": "x-token"},
			"JSONWebKeySet": {"Remote": {"URI": "https://192.0.2.9", "FetchAsynchronously": true, "CacheDuration": "10s"}}}`},
		{"service-intentions", "tf", `{"Sources": [{"Name": "web", "Precedence": 9, "Type": "consul", "Permissions": [
			{"Action": "allow", "HTTP": {"PathExact": "/health", "Methods": ["GET", "HEAD"]},
				"JWT": {"Providers": [{"Name": "tf-tokens"}]}}]}]}`},
		{"exported-services", "default", `{"Services": [{"Name": "tf", "Consumers": [{"Peer": "other"}]}]}`},
		{"mesh", "mesh", `{"TransparentProxy": {"MeshDestinationsOnly": true}}`},
		{"api-gateway", "tf-api", `{"Listeners": [{"Name": "l", "Port": 8443, "Protocol": "http"}]}`},
		{"http-route", "tf-route", `{"Parents": [{"Kind": "api-gateway", "Name": "tf-api", "SectionName": "l"}],
			"Rules": [{"Matches": [{"Path": {"Match": "prefix", "Value": "/"}}], "Services": [{"Name": "tf", "Weight": 1}]}]}`},
	}
	// The provider compares the written with the read entry in this form.
	decode := func(kind, name string, fields []byte) api.ConfigEntry {
		var all map[string]any
		must(json.Unmarshal(fields, &all))
		for _, name := range []string{"CreateIndex", "ModifyIndex", "Kind", "Name", "Namespace", "Partition", "Status"} {
			delete(all, name)
		}
		all["kind"], all["name"], all["Namespace"], all["Partition"] = kind, name, "", ""
		entry, err := api.DecodeConfigEntry(all)
		must(err)
		return entry
	}
	for _, entry := range written {
		wanted := decode(entry.kind, entry.name, []byte(entry.fields))
		_, _, err := entries.Set(wanted, write)
		must(err)
		found, _, err := entries.Get(entry.kind, entry.name, read)
		must(err)
		text, err := json.Marshal(found)
		must(err)
		same(entry.kind, decode(entry.kind, entry.name, text), wanted)
	}
	slices.Reverse(written)
	for _, entry := range written {
		_, err := entries.Delete(entry.kind, entry.name, write)
		must(err)
		_, _, err = entries.Get(entry.kind, entry.name, read)
		gone(entry.kind, err, "Unexpected response code: 404")
	}
}

func intentions(connect *api.Connect, read *api.QueryOptions, write *api.WriteOptions) {
	intention := &api.Intention{SourceName: "tf-a", SourceNS: "default", DestinationName: "tf-b", DestinationNS: "default",
		Action: api.IntentionActionAllow, Description: "first", Meta: map[string]string{"a": "b"}}
	id, _, err := connect.IntentionCreate(intention, write)
	must(err)
	intention.ID, intention.Action, intention.Description = id, api.IntentionActionDeny, "second"
	_, err = connect.IntentionUpdate(intention, write)
	must(err)
	found, _, err := connect.IntentionGet(id, read)
	must(err)
	same("intention", []any{found.SourceName, found.SourceNS, found.DestinationName, found.Action, found.Description, found.Meta},
		[]any{"tf-a", "default", "tf-b", api.IntentionActionDeny, "second", intention.Meta})
	_, err = connect.IntentionDelete(id, write)
	must(err)
	found, _, err = connect.IntentionGet(id, read)
	must(err)
	expect(found == nil, "the intention is gone: %v", found)
}

func access(acl *api.ACL, read *api.QueryOptions, write *api.WriteOptions) {
	rules := "key_prefix \"tf/\" {\n  policy = \"read\"\n}\n"
	policy, _, err := acl.PolicyCreate(&api.ACLPolicy{Name: "tf", Rules: "operator = \"read\""}, write)
	must(err)
	change := &api.ACLPolicy{ID: policy.ID, Name: "tf-2", Description: "d", Rules: rules, Datacenters: []string{read.Datacenter}}
	_, _, err = acl.PolicyUpdate(change, write)
	must(err)
	policy, _, err = acl.PolicyReadByName("tf-2", read)
	must(err)
	same("policy", []any{policy.ID, policy.Description, policy.Rules, policy.Datacenters},
		[]any{change.ID, "d", rules, change.Datacenters})

	role := &api.ACLRole{Name: "tf", Description: "d", Policies: []*api.ACLRolePolicyLink{{ID: policy.ID}},
		ServiceIdentities: []*api.ACLServiceIdentity{{ServiceName: "web", Datacenters: []string{read.Datacenter}}},
		NodeIdentities:    []*api.ACLNodeIdentity{{NodeName: "n", Datacenter: read.Datacenter}},
		TemplatedPolicies: []*api.ACLTemplatedPolicy{{TemplateName: "builtin/service", Datacenters: []string{},
			TemplateVariables: &api.ACLTemplatedPolicyVariables{Name: "web"}}}}
	created, _, err := acl.RoleCreate(role, write)
	must(err)
	role.ID, role.Description = created.ID, "changed"
	_, _, err = acl.RoleUpdate(role, write)
	must(err)
	found, _, err := acl.RoleRead(role.ID, read)
	must(err)
	same("role", []any{found.Description, found.Policies[0].Name, found.ServiceIdentities, found.NodeIdentities,
		found.TemplatedPolicies[0].TemplateName, found.TemplatedPolicies[0].TemplateVariables.Name},
		[]any{"changed", "tf-2", role.ServiceIdentities, role.NodeIdentities, "builtin/service", "web"})

	token, _, err := acl.TokenCreate(&api.ACLToken{Description: "d", Local: true}, write)
	must(err)
	// An attachment reads the token, adds a link and writes all of it.
	token, _, err = acl.TokenRead(token.AccessorID, read)
	must(err)
	token.Policies = append(token.Policies, &api.ACLTokenPolicyLink{Name: "tf-2"})
	token.Roles = append(token.Roles, &api.ACLTokenRoleLink{Name: "tf"})
	_, _, err = acl.TokenUpdate(token, write)
	must(err)
	token, _, err = acl.TokenRead(token.AccessorID, read)
	must(err)
	same("token", []any{token.Local, token.SecretID != "", token.Policies[0].ID, token.Roles[0].ID},
		[]any{true, true, policy.ID, role.ID})

	method := &api.ACLAuthMethod{Name: "tf", Type: "jwt", DisplayName: "T", MaxTokenTTL: 5 * time.Minute,
		TokenLocality: "local", NamespaceRules: []*api.ACLAuthMethodNamespaceRule{}, Config: map[string]any{
			"BoundIssuer": "tf", "JWTValidationPubKeys": []any{publicKey}, "ClaimMappings": map[string]any{"sub": "name"}}}
	_, _, err = acl.AuthMethodCreate(method, write)
	must(err)
	method.Description = "changed"
	_, _, err = acl.AuthMethodUpdate(method, write)
	must(err)
	readBack, _, err := acl.AuthMethodRead("tf", read)
	must(err)
	same("auth method", []any{readBack.Description, readBack.MaxTokenTTL, readBack.TokenLocality, readBack.Config},
		[]any{"changed", method.MaxTokenTTL, "local", method.Config})
	rule := &api.ACLBindingRule{AuthMethod: "tf", BindType: api.BindingRuleBindTypeTemplatedPolicy, BindName: "builtin/service",
		Selector: "value.name == web", BindVars: &api.ACLTemplatedPolicyVariables{Name: "${value.name}"}}
	bound, _, err := acl.BindingRuleCreate(rule, write)
	must(err)
	rule.ID, rule.Description = bound.ID, "changed"
	_, _, err = acl.BindingRuleUpdate(rule, write)
	must(err)
	bound, _, err = acl.BindingRuleRead(rule.ID, read)
	must(err)
	same("binding rule", []any{bound.Description, bound.Selector, bound.BindVars}, []any{"changed", rule.Selector, rule.BindVars})

	for _, deletion := range []func() (*api.WriteMeta, error){
		func() (*api.WriteMeta, error) { return acl.BindingRuleDelete(rule.ID, write) },
		func() (*api.WriteMeta, error) { return acl.AuthMethodDelete("tf", write) },
		func() (*api.WriteMeta, error) { return acl.TokenDelete(token.AccessorID, write) },
		func() (*api.WriteMeta, error) { return acl.RoleDelete(role.ID, write) },
		func() (*api.WriteMeta, error) { return acl.PolicyDelete(policy.ID, write) },
	} {
		_, err = deletion()
		must(err)
	}
	bound, _, err = acl.BindingRuleRead(rule.ID, read)
	expect(bound == nil && err == nil, "the binding rule is gone: %v, %v", bound, err)
	readBack, _, err = acl.AuthMethodRead("tf", read)
	expect(readBack == nil && err == nil, "the auth method is gone: %v, %v", readBack, err)
	found, _, err = acl.RoleRead(role.ID, read)
	expect(found == nil && err == nil, "the role is gone: %v, %v", found, err)
	_, _, err = acl.TokenRead(token.AccessorID, read)
	gone("token", err, "ACL not found")
	_, _, err = acl.PolicyRead(policy.ID, read)
	gone("policy", err, "not found")
}

func operator(client *api.Client, read *api.QueryOptions, write *api.WriteOptions) {
	settings, err := client.Operator().AutopilotGetConfiguration(read)
	must(err)
	settings.MaxTrailingLogs, settings.LastContactThreshold = 300, api.NewReadableDuration(250*time.Millisecond)
	must(client.Operator().AutopilotSetConfiguration(settings, write))
	found, err := client.Operator().AutopilotGetConfiguration(read)
	must(err)
	same("autopilot", []any{found.MaxTrailingLogs, found.LastContactThreshold.String()}, []any{uint64(300), "250ms"})

	authority := &api.CAConfig{Provider: "consul", Config: map[string]any{"LeafCertTTL": "24h"}}
	_, err = client.Connect().CASetConfig(authority, write)
	must(err)
	authority, _, err = client.Connect().CAGetConfig(read)
	must(err)
	same("certificate authority", []any{authority.Provider, authority.Config["LeafCertTTL"]}, []any{"consul", "24h"})
}
