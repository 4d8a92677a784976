# Build the manual into build/manual with: mkdocs build -f .mkdocs/mkdocs.yml
site_name: Orca manual
docs_dir: ../orca/docs
site_dir: ../build/manual
strict: true
use_directory_urls: false
hooks: [hooks.py]
extra_css: [manual.css]

theme:
  name: readthedocs
  custom_dir: theme
  highlightjs: false # it would be loaded from the internet
  navigation_depth: 2

markdown_extensions:
  - toc: { permalink: "#" }

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Start:
      - Overview: index.md
      - getting-started.md
      - Tutorial: tutorial.md
      - compose.md
      - production.md
  - "Guides: apps":
      - deploys.md
      - git.md
      - environments.md
      - updates.md
      - images.md
      - secrets.md
      - database-password.md
      - jobs.md
      - scheduling.md
      - wasm.md
  - "Guides: data":
      - data-protection.md
      - failover.md
      - apps.md
      - witness.md
      - pool.md
      - restore.md
      - undelete.md
      - backups.md
      - previews.md
      - storage.md
      - postgres.md
  - "Guides: traffic":
      - ingress.md
      - public-address.md
      - networking.md
      - dns.md
      - cluster-network.md
  - "Guides: the cluster":
      - servers.md
      - executable.md
      - contexts.md
      - operations.md
      - upgrades.md
      - security.md
      - sso.md
      - sso-providers.md
  - "Guides: monitoring":
      - alerts.md
      - logs.md
      - dashboard.md
      - language-model.md
  - Troubleshooting:
      - By symptom: troubleshooting.md
  - Reference:
      - cli.md
      - service-toml.md
      - cluster-toml.md
      - limits.md
      - api.md
      - failover-reference.md
      - updates-reference.md
      - storage-reference.md
      - backups-reference.md
      - ingress-reference.md
      - networking-reference.md
      - alerts-reference.md
      - other-data-tools.md
      - container-engines.md
      - egress.md
      - serf.md
      - changelog.md
      - glossary.md
  - Internals:
      - architecture.md
      - benchmarks.md
      - contributing.md
      - testing.md
