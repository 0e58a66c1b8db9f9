# Runs `kvserver recover` on the volume of a stopped node: see "Choose another survivor" in docs/operate/kubernetes-recovery.md.
# Replace the image, the resource (demo), the shard (s0) and the node (0) with yours.
apiVersion: v1
kind: Pod
metadata:
  name: recover
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: recover
      image: kvserver:0.7.0
      # Without --force it only prints the last entry of the log.
      args: [recover, --id=0, --file=/etc/kvserver/kv.conf, --force]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: conf, mountPath: /etc/kvserver}
        - {name: secrets, mountPath: /secrets}
  volumes:
    - {name: data, persistentVolumeClaim: {claimName: data-demo-s0-0}}
    - {name: conf, configMap: {name: demo-s0}}
    - name: secrets
      projected:
        # With `tls`, add that Secret.
        sources: [secret: {name: demo-credentials}]
