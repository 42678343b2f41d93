# Tests every commit. On the branch main, it also builds the packages and the image, publishes the image, and updates the cluster on Kubernetes.
# The Jenkinsfile does the same. The steps are scripts, so both stay alike.
#
# Without the secret KUBECONFIG, which has the contents of a file for kubectl, no cluster is updated.
name: pipeline
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
env:
  IMAGE: ghcr.io/${{ github.repository }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5.0.0
        with:
          fetch-depth: 0 # the upgrade tests build the previous release
      - uses: actions/setup-go@v6.0.0
        with:
          go-version-file: go.mod
      - uses: actions/setup-node@v6.0.0
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2.0.2 # installs the programs that check deploy/
        with:
          init-shell: none
      - run: .ci/run
      - run: sudo env "PATH=$PATH" make test-system

  deliver:
    needs: test
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    concurrency: deliver
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v5.0.0
        with:
          fetch-depth: 0 # the version comes from the tags
      - uses: actions/setup-go@v6.0.0
        with:
          go-version-file: go.mod
      - name: Package
        run: make release
      - uses: actions/upload-artifact@v6.0.0
        with:
          name: release
          path: build/release
      - name: Image
        run: deploy/pipeline/push.sh
        env:
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}
      - name: Deploy
        run: |
          [ -n "$CONTENTS" ] || exit 0
          export KUBECONFIG=$RUNNER_TEMP/kubeconfig
          (umask 077 && printf '%s' "$CONTENTS" >"$KUBECONFIG")
          deploy/pipeline/deploy.sh
        env:
          CONTENTS: ${{ secrets.KUBECONFIG }}
