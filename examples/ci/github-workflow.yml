# Checks a document for each pull request, and applies it after the merge and every hour. Copy this file to
# .github/workflows/ in the repository that has the document, here the folder network/. See docs/how-to/producers.md.
#
# Variables:  APPLY_LEDGER_PACKAGE   what pip installs, in the server's version: the URL of a wheel, or git+https://...@TAG
#             APPLY_LEDGER_SERVER, INFRAHUB_ADDRESS
# Secrets:    INFRAHUB_READ_TOKEN    a token that can only read Infrahub
#             LEDGER_PLAN_TOKEN      apply-ledger token create network-plan --role auditor
#             LEDGER_APPLY_TOKEN     apply-ledger token create network --role operator --source network
#
# Keep LEDGER_APPLY_TOKEN in the environment "infrahub", and limit that to the branch main. A pull request can change
# this file, and could otherwise use the token.
name: Infrahub

on:
  pull_request:
    paths: [network/**]
  push:
    branches: [main]
    paths: [network/**]
  # This catches up after a job that failed or was cancelled, and notices manual edits in Infrahub.
  schedule:
    - cron: "17 * * * *"

permissions:
  contents: read

defaults:
  run:
    shell: bash # sets pipefail

env:
  PACKAGE: ${{ vars.APPLY_LEDGER_PACKAGE }}
  APPLY_LEDGER_SERVER: ${{ vars.APPLY_LEDGER_SERVER }}
  INFRAHUB_ADDRESS: ${{ vars.INFRAHUB_ADDRESS }}
  INFRAHUB_API_TOKEN: ${{ secrets.INFRAHUB_READ_TOKEN }}

jobs:
  plan:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: pipx install --python python3.14 "$PACKAGE"
      - name: Show the plan in the job's summary, and fail if it has a conflict or would be refused
        env:
          APPLY_LEDGER_TOKEN: ${{ secrets.LEDGER_PLAN_TOKEN }}
          INFRAHUB_SYNC_CACHE_DIR: ${{ runner.temp }}/runs
        run: |
          plan=$(apply-ledger plan --document network --name network --on-conflict fail --output json)
          run=$(jq --raw-output .run <<< "$plan")
          held=$(jq --raw-output '.held | recurse(.held; . != null) | .run // empty' <<< "$plan") # the held plans
          for name in $run $held; do
            apply-ledger show "$name" --detail --output markdown >> "$GITHUB_STEP_SUMMARY"
          done
          apply-ledger apply "$run" --dry-run --allow-deletes
          for name in $held; do
            # Held changes can be stale (6) until the others are applied, such as the delete of a site that devices leave.
            apply-ledger apply "$name" --dry-run || [ $? = 6 ]
          done

  apply:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-latest
    environment: infrahub
    concurrency: infrahub
    steps:
      - uses: actions/checkout@v7
        with:
          ref: main # Repeating an old job must not bring back an old document.
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: pipx install --python python3.14 "$PACKAGE"
      # This plans again, because Infrahub and main may have changed since the review. Deletes wait for a decision,
      # and so do changes that overwrite manual edits. If Infrahub must mirror the document, add --overwrite-edits here
      # and to the plan above.
      # If Infrahub refuses one write, --continue-on-error applies the others before the job fails.
      # Without --on-conflict fail, the job would pass although a value that another source owns was not written.
      - name: Apply the merged document
        env:
          APPLY_LEDGER_TOKEN: ${{ secrets.LEDGER_APPLY_TOKEN }}
        run: |
          status=0
          apply-ledger sync --document network --name network --yes --continue-on-error --on-conflict fail \
            --wait-timeout 3600 --reason "$GITHUB_REPOSITORY@$(git rev-parse HEAD)" || status=$?
          if [ "$status" = 7 ]; then
            echo "::warning::Some changes wait for a decision at $APPLY_LEDGER_SERVER"
          else
            exit "$status"
          fi
