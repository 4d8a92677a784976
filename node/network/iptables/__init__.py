"""Load balancing and isolation in the kernel: the rules, and the commands that write them."""
