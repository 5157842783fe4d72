server           = true
{bootstrap}{links}
# The leader saves snapshots here. Copy them to another host.
snapshots {{
  directory = "/var/lib/callboard-snapshots"
}}

# A host that joins with an invitation gets its certificate here.
auto_encrypt {{
  allow_tls = true
}}
