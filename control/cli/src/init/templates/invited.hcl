
# The servers issue and renew the certificate of this node.
auto_encrypt {{
  tls    = true
  ip_san = ["{}"]
}}
