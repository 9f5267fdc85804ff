"""The push feed (`push_*`), the change feed (`change_*`), and long polling of both (`feed_polling`)."""
