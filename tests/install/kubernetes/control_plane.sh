# Starts etcd, the API server, its controllers and the cluster's DNS on a new bridge, in the current directory.
ip link add pods up type bridge
ip address add 10.0.0.1/16 dev pods
openssl genrsa -out accounts.key 2048
echo 'admin,admin,1,system:masters' >tokens.csv
etcd --data-dir etcd >etcd.log 2>&1 &
kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=. --advertise-address=10.0.0.1 --token-auth-file=tokens.csv \
  --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key \
  --service-account-issuer=https://kubernetes.default.svc --authorization-mode=RBAC --service-cluster-ip-range=10.96.0.0/16 \
  >api.log 2>&1 &
kubectl config set-cluster test --server=https://10.0.0.1:6443 --insecure-skip-tls-verify
kubectl config set-credentials admin --token=admin
kubectl config set-context test --cluster=test --user=admin
kubectl config use-context test
until kubectl get --raw /readyz >/dev/null 2>&1; do sleep 1; done
kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0 \
  --controllers=serviceaccount,statefulset,deployment,replicaset,job,endpointslice,garbagecollector >controllers.log 2>&1 &
kubectl create -f - <<END
{apiVersion: v1, kind: Node, metadata: {name: node}}
END
touch hosts
printf 'cluster.local {\n hosts hosts {\n ttl 1\n reload 1s\n }\n reload 2s\n}\n' >Corefile
coredns >dns.log 2>&1 &
exec kubectl proxy
