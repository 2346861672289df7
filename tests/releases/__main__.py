"""`make release-fields`: record the job keys and run table fields of this checkout. Run it on the released commit."""

from tests.releases.fields import record_fields
from tests.releases.keys import RECORD, job_keys

RECORD.write_text("".join(f"{key}\n" for key in sorted(job_keys())))
record_fields()
