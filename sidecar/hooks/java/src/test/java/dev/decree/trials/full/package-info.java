/** Tests with real libraries, which only the Maven profile {@code full} compiles and runs. */
package dev.decree.trials.full;
