# A tag makes a release: docs/internals/releasing.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  # Nothing is cached here: what people install is built from what the tag names and nothing else.
  dist:
    strategy:
      matrix:
        include:
          - architecture: amd64
            runner: ubuntu-24.04
          - architecture: arm64
            runner: ubuntu-24.04-arm
    runs-on: ${{ matrix.runner }}
    container: rust:1.95.0-bookworm
    defaults:
      run:
        shell: bash
    timeout-minutes: 60
    env:
      DEBFULLNAME: ${{ github.repository_owner }}
      DEBEMAIL: ${{ github.repository_owner }}@users.noreply.github.com
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - name: The tag is the version, and CHANGELOG.md has notes on it
        run: |
          [[ "$(scripts/dist.sh version)" == "${GITHUB_REF_NAME#v}" ]]
          scripts/dist.sh notes
      - run: scripts/dist.sh
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: dist-${{ matrix.architecture }}
          path: dist/kvorum*
          if-no-files-found: error
          compression-level: 0

  image:
    needs: [ci, dist]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          path: dist
          pattern: dist-*
          merge-multiple: true
      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
      - name: Build the images of the programs that are released, and push them
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq --no-install-recommends binutils-aarch64-linux-gnu
          export VERSION="${GITHUB_REF_NAME#v}" IMAGE="ghcr.io/${GITHUB_REPOSITORY,,}"
          for architecture in amd64 arm64; do
            name="kvorum-$VERSION-linux-$architecture"
            tar --extract --gzip --file "dist/$name.tar.gz" "$name/kvorum"
            KVORUM_BIN="$name/kvorum" \
              deploy/docker/image.sh "$IMAGE:$VERSION-$architecture" "$architecture"
          done
          scripts/dockerupload.sh push

  release:
    needs: [image]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          path: dist
          pattern: dist-*
          merge-multiple: true
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          scripts/dist.sh sums
          # Links that lead from file to file in the repository lead nowhere from here.
          files="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME"
          scripts/dist.sh notes | sed -E "s#\]\(([^):]+)\)#](${files}/\1)#g" >notes.md
          early=()
          [[ "$GITHUB_REF_NAME" != *-* ]] || early=(--prerelease)
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "kvorum ${GITHUB_REF_NAME#v}" \
            --notes-file notes.md "${early[@]}" dist/*
