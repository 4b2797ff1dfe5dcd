import json
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

samples = {}
for family in text_string_to_metric_families(Path("scrape").read_text(encoding="utf-8")):
    assert family.type != "unknown" and family.documentation, family
    for sample in family.samples:
        key = " ".join([sample.name, *sample.labels.values()])
        assert key not in samples, key
        samples[key] = sample.value
print(json.dumps(samples))
