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

not_in_nav: |
  /development/adr/*.md
  /development/generated/*.md

nav:
  - Home: index.md
  - Start:
      - how-to/install.md
      - tutorials/first-ten-minutes.md
      - concepts/design.md
      - tutorials/from-netbox.md
      - tutorials/from-spreadsheets.md
      - tutorials/one-device.md
      - tutorials/documents.md
      - how-to/migrate-from-infrahub-sync.md
  - Everyday work:
      - how-to/everyday-jobs.md
      - concepts/plans.md
      - how-to/schedules.md
      - how-to/approvals.md
      - concepts/deletes.md
      - concepts/renames.md
      - concepts/several-sources.md
      - how-to/manual-edits.md
      - how-to/revert.md
      - how-to/freeze.md
      - how-to/dashboard.md
      - how-to/troubleshooting.md
  - Production:
      - how-to/deployment.md
      - how-to/access.md
      - how-to/backup.md
      - how-to/upgrading.md
      - how-to/producers.md
      - how-to/proposed-changes.md
      - how-to/notifications.md
      - concepts/kafka.md
      - SECURITY.md
  - Audit:
      - how-to/history.md
      - how-to/audit.md
      - reference/guarantees.md
  - Dashboards:
      - reference/sql.md
      - reference/metrics.md
      - how-to/change-feed.md
      - reference/api.md
  - Reference:
      - reference/cli.md
      - reference/settings.md
      - reference/mapping.md
      - reference/init.md
      - reference/sources.md
      - reference/documents.md
      - reference/permissions.md
      - reference/schema-support.md
      - concepts/incremental-reads.md
      - reference/output.md
      - reference/errors.md
      - reference/limits.md
      - reference/support.md
      - reference/glossary.md
  - Extensions and formats:
      - reference/python-api.md
      - tutorials/source-plugin.md
      - reference/plan-format.md
      - reference/chain.md
      - reference/messages.md
  - Development:
      - CONTRIBUTING.md
      - development/architecture.md
      - development/glossary.md
      - development/benchmarks.md
      - development/live-infrahub.md
