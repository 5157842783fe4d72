
primary_datacenter = "{primary}"
retry_join_wan     = {servers}
retry_interval_wan = "5s"
