# Ways to start Consul's image, with the image changed and the network trusted. Each node must become healthy.
services:
  dev:
    image: callboard
    command: consul agent -dev -client 0.0.0.0
    user: consul:consul
  guarded:
    image: callboard
    volumes: ["./acl.json:/consul/config/acl.json:ro"]
    read_only: true
    cap_drop: [ALL]
  server:
    image: callboard
    environment:
      CALLBOARD_INSECURE: "true"
      CONSUL_BIND_INTERFACE: eth0
      CONSUL_CLIENT_INTERFACE: eth0
      CONSUL_LOCAL_CONFIG: '{"server": true, "bootstrap_expect": 1, "data_dir": "/opt/consul"}'
  client:
    image: callboard
    entrypoint: [consul, agent, -retry-join=server, -retry-interval=2s, -data-dir=/tmp/consul, -insecure]
  alone:
    image: callboard
    command: agent -server -bootstrap-expect 1 -ui -client 0.0.0.0 -config-dir /consul/config
    volumes: ["alone:/consul"]
  earlier:
    image: callboard
    environment: {CALLBOARD_CLIENT: 0.0.0.0}
    command: ${EARLIER:-agent -single}
    volumes: ["earlier:/var/lib/callboard"]

volumes: {alone: {}, earlier: {}}
