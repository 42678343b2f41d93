# For a try on one small machine.
replicas: 1
spread: {hosts: none, zones: none}
resources: {limits: null, requests: {cpu: 50m, memory: 128Mi}}
