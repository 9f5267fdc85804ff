package dev.kvraft;

import dev.kvraft.v1.Event;
import java.util.List;

/**
 * One revision's changes to the watched keys, in order.
 *
 * @param number the revision; to resume a watch, set {@code start_revision} to this number plus 1
 */
public record Revision(long number, List<Event> events) {}
