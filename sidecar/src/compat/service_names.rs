//! Released names of functions and methods in the listeners, the application client and the runtime.
