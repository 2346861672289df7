"""`python -m tests.reference`: generate parts of documents, the API's types, all messages, and files of deploy/."""

from agent.config import sources
from tests.reference import DOCUMENTS, ROOT, client_types, messages, monitoring, written

for document in DOCUMENTS:
    (ROOT / document).write_text(written(document))
client_types.write()
messages.FILE.write_text(messages.written())
(ROOT / "deploy" / "prime.toml").write_text("\n".join([*sources.sample(), ""]))
for rules in monitoring.RULE_FILES:
    (ROOT / "deploy/helm/prime/files" / rules.name).write_text(rules.read_text())  # a chart has only its folder
