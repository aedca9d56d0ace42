"""A Django shop. Each order queues a job that sends its receipt."""
