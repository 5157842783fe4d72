# This datacenter knows no token until it replicates, so the token for that is created in the primary.
(
  export CALLBOARD_HTTP_ADDR='{urls}'
  callboard acl policy read -name replication-{datacenter} >/dev/null 2>&1 ||
    callboard acl policy create -name replication-{datacenter} -rules 'acl = "write"' >/dev/null
  callboard acl token read -accessor-id {accessor} >/dev/null 2>&1 ||
    callboard acl token create -description 'Replication to {datacenter}' -policy-name replication-{datacenter} \
      -accessor {accessor} -secret {secret} >/dev/null
)
echo "Waiting for replication; if it fails, the log of a new server has the reason"
