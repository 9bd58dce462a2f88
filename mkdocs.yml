site_name: apply-ledger
site_dir: .state/site
use_directory_urls: false # The site can then be opened without a server.

theme:
  name: material
  font: false
  features: [navigation.sections, content.code.copy]

validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn

hooks: [scripts/mkdocs_hooks.py]

markdown_extensions:
  - pymdownx.superfences
  - toc: {permalink: true}

plugins:
  - search:
      separator: '[\s\-/_,:;=()\[\]"]+|\.(?!\d)' # So that "healthz" finds /healthz, and "duration" finds a metric.
  - mkdocstrings:
      handlers:
        python:
          options:
            filters: ["!^_", "!^model_config$"]
            heading_level: 3
            inherited_members: true
            members_order: source
            show_bases: false
            show_if_no_docstring: true
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

not_in_nav: /development/adr/0*.md

nav:
  - Home: index.md
  - Start:
      - how-to/install.md
      - Tutorials:
          - tutorials/first-ten-minutes.md
          - tutorials/from-netbox.md
          - tutorials/from-spreadsheets.md
          - tutorials/second-source.md
          - tutorials/one-device.md
          - tutorials/documents.md
          - tutorials/python-api.md
          - tutorials/source-plugin.md
      - how-to/migrate-from-infrahub-sync.md
  - Everyday guides:
      - how-to/troubleshooting.md
      - how-to/schedules.md
      - how-to/approvals.md
      - how-to/dashboard.md
      - how-to/conflicts-and-drift.md
      - how-to/revert.md
      - how-to/audit.md
      - how-to/freeze.md
      - how-to/only.md
  - Guides for teams:
      - how-to/proposed-changes.md
      - how-to/notifications.md
      - how-to/ownership.md
      - how-to/scopes.md
      - how-to/producers.md
      - how-to/sign-in.md
  - Guides for production:
      - how-to/deployment.md
      - how-to/upgrading.md
      - how-to/upgrading-old-versions.md
      - how-to/backup.md
      - how-to/change-feed.md
  - In depth:
      - Concepts:
          - concepts/design.md
          - concepts/plans.md
          - concepts/mapping.md
          - concepts/held-changes.md
          - concepts/branches.md
          - concepts/freshness.md
          - concepts/incremental-reads.md
          - concepts/lineage.md
          - concepts/writer.md
          - concepts/several-sources.md
          - concepts/renames.md
          - concepts/deletes.md
          - concepts/ledger.md
          - concepts/service.md
          - concepts/kafka.md
      - Reference:
          - reference/guarantees.md
          - reference/cli.md
          - reference/naming.md
          - reference/output.md
          - reference/plan-format.md
          - reference/exit-codes.md
          - reference/errors.md
          - reference/snapshots.md
          - reference/settings.md
          - reference/sources.md
          - reference/init.md
          - reference/documents.md
          - reference/schema-support.md
          - reference/python-api.md
          - reference/api.md
          - reference/chain.md
          - reference/messages.md
          - reference/metrics.md
          - reference/permissions.md
          - reference/roles.md
          - reference/sql.md
          - reference/resources.md
          - reference/support.md
          - reference/glossary.md
          - SECURITY.md
      - Development:
          - CONTRIBUTING.md
          - development/architecture.md
          - development/glossary.md
          - development/adr/README.md
          - development/benchmarks.md
          - development/live-infrahub.md
          - development/generated/rules.md
          - development/generated/classification.md
