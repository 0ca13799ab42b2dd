name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      version: ${{ steps.check.outputs.version }}
      registry: ${{ steps.check.outputs.registry }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the crates and charts
        id: check
        run: |
          version=${GITHUB_REF_NAME#v}
          require() {
            grep -qxF "$2" "$1" || { echo "::error file=$1::$1 lacks the line: $2"; exit 1; }
          }
          require Cargo.toml "version = \"$version\""
          for chart in charts/*/Chart.yaml; do
            require "$chart" "version: $version"
            require "$chart" "appVersion: $version"
          done
          echo "version=$version" >> "$GITHUB_OUTPUT"
          echo "registry=ghcr.io/${GITHUB_REPOSITORY,,}" >> "$GITHUB_OUTPUT"

  ci:
    needs: version
    uses: ./.github/workflows/ci.yaml

  # What is published compiles without a cache. A tag can read only the cache of main, which has another Cargo profile.
  images:
    needs: [version, ci]
    strategy:
      matrix:
        part: [operator, sidecar]
        arch: [amd64, arm64]
    runs-on: ${{ matrix.arch == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    env:
      PART: ${{ matrix.part }}
      IMAGE: ${{ needs.version.outputs.registry }}/${{ matrix.part }}:${{ needs.version.outputs.version }}-${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Build the image and check that it starts
        run: |
          options=()
          if [ "$PART" = sidecar ]; then
            options=(--build-arg PGO=true)
          fi
          docker build --file "$PART/Containerfile" --tag "$IMAGE" "${options[@]}" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --label "org.opencontainers.image.revision=$GITHUB_SHA" .
          docker run --rm "$IMAGE" --help
      - name: Push the image
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          docker push "$IMAGE"

  artifacts:
    needs: version
    strategy:
      matrix:
        arch: [amd64, arm64]
    runs-on: ${{ matrix.arch == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    # Links the decree command against Debian 12's glibc, which is older than the runner's.
    container: docker.io/library/rust:1.95-bookworm
    timeout-minutes: 90
    env:
      REGISTRY: ${{ needs.version.outputs.registry }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: azure/setup-helm@v4
        with:
          version: v3.19.0
      - run: cargo artifacts --registry "$REGISTRY"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: dist/
          if-no-files-found: error

  publish:
    needs: [version, images, artifacts]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    env:
      VERSION: ${{ needs.version.outputs.version }}
      REGISTRY: ${{ needs.version.outputs.registry }}
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: azure/setup-helm@v4
        with:
          version: v3.19.0
      - uses: actions/download-artifact@v5
      - name: Collect the files of both architectures
        run: |
          mv amd64 dist
          mv arm64/*.tar.gz dist/
          cd dist
          sha256sum decree-* install.yaml > SHA256SUMS
      - name: Publish the multi-architecture images
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for part in operator sidecar; do
            image=$REGISTRY/$part:$VERSION
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          done
      - name: Publish the charts
        run: |
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for chart in dist/*.tgz; do
            helm push "$chart" "oci://$REGISTRY/charts"
          done
      - name: Create the release
        env:
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag \
            --prerelease="$PRERELEASE" --title "Decree $VERSION" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
