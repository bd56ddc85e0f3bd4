# For a tag such as v0.12.0, builds the static binary, the Debian package, the images and the Helm chart, and attaches them
# to a draft release. The images and the chart also go to the repository's container registry. A manual run only keeps
# the files as an artifact.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - name: Build the image
        run: docker build -f contrib/Containerfile -t zabkeeper --build-arg "ZABKEEPER_COMMIT=${GITHUB_SHA::10}" .
      - name: Build and start the image that stands in for ZooKeeper's
        run: |
          docker build -f contrib/Containerfile --target zookeeper -t zabkeeper-zookeeper \
            --build-arg "ZABKEEPER_COMMIT=${GITHUB_SHA::10}" .
          docker run --detach --name zookeeper zabkeeper-zookeeper
          timeout 60 sh -c 'until docker exec zookeeper zkServer.sh status; do sleep 1; done'
      - name: Copy the program from the image, so that all files contain the same one
        run: |
          container=$(docker create zabkeeper)
          docker cp "$container:/usr/local/bin/zabkeeper" zabkeeper
          docker cp "$container:/usr/share/doc/zabkeeper/third-party" third-party
      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: ./zabkeeper --version | grep -F "zabkeeper ${GITHUB_REF_NAME#v} "
      - name: Test the package and the chart
        run: |
          sudo .ci/debian ./zabkeeper
          .ci/deploy ./zabkeeper validate
      - name: Package
        run: |
          read -r _ version _ < <(./zabkeeper --version)
          mkdir dist
          tar --create --gzip --owner 0 --group 0 --file "dist/zabkeeper-$version-x86_64-linux.tar.gz" \
            zabkeeper LICENSE third-party
          contrib/debian/build ./zabkeeper "dist/zabkeeper_${version}_amd64.deb" third-party
          for image in zabkeeper zabkeeper-zookeeper; do
            docker tag "$image" "$image:$version"
            docker save "$image:$version" | gzip >"dist/$image-$version-image.tar.gz"
          done
          contrib/helm/package dist "ghcr.io/${GITHUB_REPOSITORY,,}/zabkeeper-zookeeper" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
          cd dist
          sha256sum zabkeeper* >SHA256SUMS
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
          if-no-files-found: error

  draft:
    # A job of its own, so that the build runs without permission to write.
    if: github.ref_type == 'tag'
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." zabkeeper* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  publish:
    if: github.ref_type == 'tag'
    needs: build
    runs-on: ubuntu-latest
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - name: Log in
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - name: Push the images, and then the chart that needs one of them
        run: |
          version=${GITHUB_REF_NAME#v}
          registry=ghcr.io/${GITHUB_REPOSITORY,,}
          for image in zabkeeper zabkeeper-zookeeper; do
            docker load --input "$image-$version-image.tar.gz"
            docker tag "$image:$version" "$registry/$image:$version"
            docker push "$registry/$image:$version"
          done
          helm push "zabkeeper-$version.tgz" "oci://$registry/charts"
