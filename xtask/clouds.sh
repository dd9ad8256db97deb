#!/bin/sh
# Validates examples/clouds with OpenTofu and the real providers, without network access.
#
# usage: xtask/clouds.sh [TOOLS]
#
# TOOLS (default: target/cloud-tools) holds bin/tofu and plugins/. If they are missing, micromamba
# installs them there (2 GB). If micromamba is missing too, the check is reported as skipped.
set -eu
root=$(cd "$(dirname "$0")/.." && pwd)
tools=$(realpath -m "${1:-$root/target/cloud-tools}")

fail() {
    echo "FAILED  $*" >&2
    exit 1
}

# Runs tofu without network and environment, so that it cannot reach a cloud or find an account.
tofu() {
    unshare --map-root-user --net env -i HOME="$scratch" "$tools/bin/tofu" "$@" -no-color
}

# The providers are installed under the name of Terraform's registry, but OpenTofu looks for them
# under the name of its own registry.
link_providers() {
    registry=$(tofu providers | sed -n 's|.*provider\[\([^/]*\)/.*|\1|p' | head -n 1)
    mkdir -p plugins
    cp -Rs "$tools"/plugins/* "plugins/$registry"
}

validate() {
    cd "$scratch/clouds/$1"
    tofu get >/dev/null
    link_providers
    tofu init -backend=false -plugin-dir=plugins >said || fail "$1: $(cat said)"
    tofu validate >said || fail "$1: $(cat said)"
    if grep -q Warning said; then fail "$1: $(cat said)"; fi

    # Plant a mistake, to prove that the validation can fail.
    sed -i 's/path *=/pth =/' balancer.tf
    if tofu validate >said 2>&1 || ! grep -q 'pth" is not expected' said; then
        fail "$1: a misspelt attribute is not noticed: $(cat said)"
    fi
    echo "ok      examples/clouds/$1 is valid, and a misspelt attribute is detected"
}

if ! [ -x "$tools/bin/tofu" ]; then
    if ! command -v micromamba >/dev/null; then
        echo "SKIPPED examples/clouds: install micromamba, which brings OpenTofu and the providers"
        exit 0
    fi
    echo "installing OpenTofu and three providers into $tools"
    micromamba create --yes --quiet --prefix "$tools" --channel conda-forge opentofu=1.11 \
        terraform-provider-aws=6.46 terraform-provider-azurerm=4.74 terraform-provider-google=7.33
fi

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cp -R "$root/examples/clouds" "$scratch"
touch "$scratch/.terraformrc" # tofu warns if this file is missing
cd "$scratch/clouds"
tofu fmt -check -recursive || fail "run: tofu fmt -recursive examples/clouds"
for cloud in aws azure google; do
    validate "$cloud"
done
