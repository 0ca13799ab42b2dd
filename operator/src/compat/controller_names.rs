//! Released names of functions and methods in the controllers and the brokers.
