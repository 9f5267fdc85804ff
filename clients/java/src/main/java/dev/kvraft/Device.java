package dev.kvraft;

/**
 * Selects the queue to receive from.
 *
 * @param epoch an existing session's epoch, such as one held by a gateway, or 0 to open a session for this receiver
 * @param window the maximum number of unacknowledged messages, from 1 to 256
 */
public record Device(String userId, String deviceId, long epoch, int window) {
    /** Selects a device for which the receiver opens its own session. */
    public Device(String userId, String deviceId) {
        this(userId, deviceId, 0, 100);
    }
}
