/**
 * Whether a form's request is under way or has succeeded. The new object can arrive in its list before the form closes, and its name
 * must not count as taken then.
 */
export const isSent = (act: { isPending: boolean; isSuccess: boolean }) =>
  act.isPending || act.isSuccess;
