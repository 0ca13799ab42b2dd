"""The pool of `seeded_children.py`."""

import multiprocessing
import sys

pool = multiprocessing.Pool(int(sys.argv[2]))
