# Clients connect to this service first. It leads to any node that is ready, which tells them the addresses of all nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tidewire.name" . }}
  labels: {{- include "tidewire.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "tidewire.selector" . | nindent 4 }}
  ports:
    - {name: tidewire, port: 7420, targetPort: tidewire}
    - {name: admin, port: 7421, targetPort: admin}
    {{- if .Values.nats.enabled }}
    - {name: nats, port: 4222, targetPort: nats}
    {{- end }}
---
# Gives each node a name of its own, also while it starts: nodes need each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tidewire.name" . }}-nodes
  labels: {{- include "tidewire.labels" . | nindent 4 }}
    tidewire/scrape: "true"  # each node once
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "tidewire.selector" . | nindent 4 }}
  ports:
    - {name: tidewire, port: 7420, targetPort: tidewire}
    - {name: gossip, port: 7420, targetPort: gossip, protocol: UDP}
    - {name: admin, port: 7421, targetPort: admin}
---
# The name of this service resolves to the pods that are ready and are not being deleted. A pod that is being deleted asks them whether it can stop.
# The service for clients does not suit: it leads to pods that are being deleted if there are no others.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tidewire.name" . }}-ready
  labels: {{- include "tidewire.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "tidewire.selector" . | nindent 4 }}
  ports:
    - {name: admin, port: 7421, targetPort: admin}
