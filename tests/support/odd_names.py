"""Legal names of files that programs often get wrong."""

import os

ODD = os.fsdecode(b" caf\xe9 \n%41:#1*[a]?'\"\\$ ")
LONGEST = ODD.ljust(255, "x")
