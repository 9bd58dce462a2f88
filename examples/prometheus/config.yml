# One host with its interfaces and file systems, from node_exporter, through infrahub-sync's Prometheus adapter.
#
#   python3.13 -m venv /opt/adapters && /opt/adapters/bin/pip install infrahub-sync==2.0.1 prometheus-client requests
#   ADAPTER_PYTHON=/opt/adapters/bin/python apply-ledger sync --config-file config.yml
#
# The adapter evaluates the entries. Its lookup(METRIC, KEY, VALUE) joins another metric. KEY must be a path such as
# labels.device, or '*' for a metric with one sample. With any other key, it silently finds nothing.
name: node-exporter
source:
  name: prometheus
  settings:
    python: ${ADAPTER_PYTHON}
    url: http://localhost:9100  # PROM_URL overrides this.
destination:
  name: infrahub
schema_mapping:
  - name: ServerHost
    mapping: node_uname_info
    identifiers: [name]
    transforms:
      - {field: memory, expression: "{{ lookup('node_memory_MemTotal_bytes', '*', 'value') }}"}
    fields:
      - {name: name, mapping: labels.nodename}
      - {name: system, mapping: labels.sysname}
      - {name: kernel, mapping: labels.release}
      - {name: architecture, mapping: labels.machine}
      - {name: memory_bytes, mapping: memory}

  - name: ServerInterface
    mapping: node_network_info
    identifiers: [host, name]
    filters:
      - {field: labels.device, operation: "!=", value: lo}
    transforms:
      # infrahub-sync parses the result of a transform, so tojson keeps a name of digits from becoming a number.
      - &host {field: host, expression: "{{ lookup('node_uname_info', '*', 'labels.nodename') | tojson }}"}
      # A tunnel has no address, or one of another length.
      - {field: mac, expression: "{{ labels.address if labels.address | length == 17 else none }}"}
      # The metric is in bytes per second, and is missing or negative if the speed is unknown.
      - {field: bytes, expression: "{{ lookup('node_network_speed_bytes', 'labels.device', 'value') | float(0) }}"}
      - {field: speed, expression: "{{ (bytes / 125000) | int if bytes > 0 else none }}"}
    fields:
      - {name: host, mapping: host, reference: ServerHost}
      - {name: name, mapping: labels.device}
      - {name: mac_address, mapping: mac}
      - {name: mtu, mapping: "lookup(node_network_mtu_bytes, labels.device, value)"}
      - {name: speed_mbps, mapping: speed}
      - {name: state, mapping: labels.operstate}

  - name: ServerFilesystem
    mapping: node_filesystem_size_bytes
    identifiers: [host, mountpoint]
    filters:
      - {field: labels.fstype, operation: not in, value: [tmpfs, ramfs]}
    transforms:
      - *host
    fields:
      - {name: host, mapping: host, reference: ServerHost}
      - {name: mountpoint, mapping: labels.mountpoint}
      - {name: device, mapping: labels.device}
      - {name: format, mapping: labels.fstype}
      - {name: size_bytes, mapping: value}
      - {name: is_read_only, mapping: "lookup(node_filesystem_readonly, labels.mountpoint, value)"}
