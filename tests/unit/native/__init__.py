"""The native modules against their Python forms, under AddressSanitizer and UndefinedBehaviorSanitizer."""
