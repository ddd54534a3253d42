#!/bin/sh
# A wrapper of rustc: the unit tests of our crates are compiled without optimisation, and link the libraries of the
# profile. A profile cannot say that: it would compile the core and the node once more, as unoptimised libraries.
case " $* " in
*" --crate-name hustings_"*" --test "*) exec "$@" -C opt-level=0 -C overflow-checks=on ;;
*) exec "$@" ;;
esac
