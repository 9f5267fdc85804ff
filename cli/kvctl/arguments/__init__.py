"""Arguments and options that several commands share.

parameters     parameter types
options        single options, and the arguments that name a device
encoding       bytes as text
units          times
command_lines  commands for kvctl to run
consistency    the options of reads
grants         RBAC grants
retention      history limits
conversations  conversations and their settings
feed_leases    leases on the push feed and the change feed
"""
