"""`make interface`: add what this checkout offers to what is released. Run it on the commit that is released."""

from tests.releases.fields import record_fields
from tests.releases.interface import RELEASED, offered, released
from tests.releases.keys import RECORD, job_keys

RELEASED.write_text("".join(f"{line}\n" for line in sorted(released() | offered())))
RECORD.write_text("".join(f"{key}\n" for key in sorted(job_keys())))
record_fields()
