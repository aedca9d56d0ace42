import { Checkbox, TextInput } from '@mantine/core';
import type { MigrationProfile } from '~/api/schema';
import { errorAt } from '~/shared/ui/FieldError';
import type { Choices } from '../model';

/** The fields for roles and for a further database, as far as the engine supports them. */
export function ChoiceFields({
  profile,
  choices,
  error,
  onChange,
}: {
  profile?: MigrationProfile;
  choices: Choices;
  error: unknown;
  onChange: (choices: Choices) => void;
}) {
  return (
    <>
      {profile?.supports_roles ? (
        <Checkbox
          label="Include roles and their privileges"
          description="Owners, grants and policies stay as they are. Logins become database users with new passwords."
          checked={choices.withRoles}
          error={errorAt(error, 'with_roles')}
          onChange={(e) => onChange({ ...choices, withRoles: e.currentTarget.checked })}
        />
      ) : null}
      {profile?.supports_databases ? (
        <TextInput
          label="Into a further database"
          description="Enter a name if the cluster has data already. Its other databases are not changed."
          placeholder="Optional"
          value={choices.into}
          error={errorAt(error, 'into')}
          onChange={(e) => onChange({ ...choices, into: e.currentTarget.value })}
          autoComplete="off"
          spellCheck={false}
        />
      ) : null}
    </>
  );
}
