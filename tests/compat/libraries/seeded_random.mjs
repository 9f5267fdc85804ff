// Makes the jitter of backoffs repeatable, because a released test that depends on it cannot be corrected.
let seed = 1;

Math.random = () => {
  seed = (seed * 48_271) % 2_147_483_647;
  return seed / 2_147_483_647;
};
