server           = true
{bootstrap}{links}
# The leader saves snapshots here. Copy them to another host.
snapshots {{
  directory = "/var/lib/callboard-snapshots"
}}
