# Optional: a private authority and a certificate for the pods of hoard.yaml, renewed by cert-manager.
# With an issuer of your own, only the last object is needed. Replace `default` by the namespace.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: hoard-self-signed}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: hoard-ca}
spec:
  isCA: true
  commonName: hoard-ca
  # Ten years, and the same key after a renewal: clients have a copy of it.
  duration: 87600h
  secretName: hoard-ca
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: hoard-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: hoard-ca}
spec:
  ca: {secretName: hoard-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: hoard}
spec:
  secretName: hoard-tls
  commonName: hoard
  dnsNames:
    - hoard
    - hoard.default
    - hoard.default.svc
    - hoard.default.svc.cluster.local
    - "*.hoard-pods.default.svc"
    - "*.hoard-pods.default.svc.cluster.local"
    - localhost
  # For `kubectl exec` and `kubectl port-forward`.
  ipAddresses: [127.0.0.1]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {name: hoard-ca}
