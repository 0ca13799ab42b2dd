//! Released names of functions and methods in the backends.
