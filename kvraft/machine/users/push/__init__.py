"""Push tokens (`push_tokens`), the commands of push workers (`push_leases`), and `push_check`."""
