"""Import and export: keys as records, from and to files and other stores. An import writes as any client does."""
