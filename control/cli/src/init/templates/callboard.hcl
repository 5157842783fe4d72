# This file contains secrets. `callboard validate /etc/callboard/control` checks it.
node_name        = "{name}"
datacenter       = "{datacenter}"
data_dir         = "/var/lib/callboard"
bind_addr        = "{address}"
retry_join       = {others}
retry_interval   = "5s"
encrypt          = "{gossip_key}"
{role_settings}
# Other hosts use HTTPS. HTTP and DNS are served on loopback only.
addresses {{
  https = "{address}"
}}
ports {{
  https = {https_port}
}}

tls {{
  defaults {{
    ca_file   = "/etc/callboard/control/ca.pem"
{certificate}  }}
  internal_rpc {{
    verify_incoming        = true
    verify_server_hostname = true
  }}
}}

acl {{
  enabled                  = true
  default_policy           = "deny"
  enable_token_persistence = true
  tokens {{
    {token}
    dns                = "{dns_token}"
  }}
}}
