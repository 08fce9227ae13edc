"""Times each feature through the command, Docker's socket and the console, at two sizes and beside Docker."""
