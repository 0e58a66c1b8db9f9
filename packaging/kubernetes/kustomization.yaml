# Three nodes of kvserver: kubectl apply -k packaging/kubernetes
# Set `images` to the registry that has your image, and read docs/operate/kubernetes.md first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: default
resources:
  - statefulset.yaml
  - services.yaml
  - disruption-budget.yaml
  - network-policy.yaml
configMapGenerator:
  - name: kvserver
    files:
      - kv.conf
images:
  - name: kvserver
    newTag: 0.7.0
