const NAME = /^[a-z][a-z0-9-]{0,38}[a-z0-9]$/;

/** Why a name that somebody chose cannot be one, or nothing. */
export const nameWrong = (name: string): string | undefined =>
  NAME.test(name)
    ? undefined
    : 'Use 2 to 40 characters: a-z, 0-9 and -, starting with a letter and not ending with -.';
