import { useState } from 'react';
import { Button, Select, TextInput } from '@mantine/core';
import type { Parameter } from '~/api/schema';
import { errorAt } from '~/shared/ui/FieldError';
import { fault, rangeOf } from '../model';
import classes from './SettingsPage.module.css';

interface Props {
  parameter: Parameter;
  /** The saved value. Without it, the engine's default applies. */
  set?: string;
  /** The user's unsaved value. It is `null` after a reset to the default, and `undefined` if the user has not changed the field. */
  draft?: string | null;
  readOnly: boolean;
  /** The server's refusal of the edited settings. */
  refusal?: unknown;
  change: (value: string | null) => void;
}

export function ParameterRow({
  parameter: p,
  set,
  draft,
  readOnly: mayNotEdit,
  refusal,
  change,
}: Props) {
  const readOnly = mayNotEdit || p.creation_only === true;
  // The value is validated only after the text field has lost the focus once.
  const [checked, setChecked] = useState(false);
  const now = set ?? p.default;
  const value = draft === undefined ? now : (draft ?? p.default);
  const changed = value !== now;
  const ownFault = checked && changed && draft !== null ? fault(p, value) : undefined;
  const error = ownFault ?? (changed ? errorAt(refusal, `settings.${p.name}`) : undefined);
  const choices =
    p.kind.type === 'boolean'
      ? ['on', 'off']
      : p.kind.type === 'one_of'
        ? p.kind.values
        : undefined;
  const common = { id: `parameter-${p.name}`, 'aria-label': p.name, error, disabled: readOnly };
  return (
    <li className={classes.row} data-changed={changed || undefined}>
      <div>
        <span className={classes.name}>{p.name}</span>
        <span className={classes.dim}>{p.description}</span>
      </div>
      <div>
        {choices ? (
          <Select
            {...common}
            data={choices}
            value={value}
            allowDeselect={false}
            onChange={(v) => v && change(v)}
          />
        ) : (
          <TextInput
            {...common}
            value={value}
            onChange={(e) => change(e.currentTarget.value)}
            onBlur={() => setChecked(true)}
            spellCheck={false}
            autoComplete="off"
          />
        )}
        <span className={classes.dim}>
          {changed ? `was ${now || 'not set'}; ` : ''}
          {choices
            ? `default ${p.default}`
            : `${rangeOf(p)}; ${p.default ? `default ${p.default}` : 'not set by default'}`}
        </span>
      </div>
      <span className={classes.dim}>
        {p.creation_only
          ? 'Fixed at creation'
          : p.needs_restart
            ? 'Requires restart'
            : 'Applies immediately'}
      </span>
      {(set !== undefined || changed) && !readOnly ? (
        <Button
          variant="subtle"
          size="compact-sm"
          aria-label={`Reset ${p.name}`}
          onClick={() => change(null)}
        >
          Reset
        </Button>
      ) : (
        <span />
      )}
    </li>
  );
}
