//! Followings: each version once, failures, pauses and rights.
