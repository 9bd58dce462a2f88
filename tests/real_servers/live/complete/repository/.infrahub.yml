queries:
  - {name: device, file_path: device.gql}

jinja2_transforms:
  - {name: configuration, query: device, template_path: configuration.j2}

artifact_definitions:
  - name: configuration
    artifact_name: configuration
    parameters: {name: name__value}
    content_type: text/plain
    targets: routers
    transformation: configuration

generator_definitions:
  - name: monitoring
    file_path: monitoring.py
    class_name: MonitoringGenerator
    query: device
    parameters: {name: name__value}
    targets: routers
  - name: describing
    file_path: describing.py
    class_name: DescribingGenerator
    query: device
    parameters: {name: name__value}
    targets: routers
    execute_in_proposed_change: false
    execute_after_merge: false
