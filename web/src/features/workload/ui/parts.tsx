import { useState } from 'react';
import { Anchor } from '@mantine/core';
import { useMay } from '~/shared/lib/role';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import classes from './Activity.module.css';

const SHORT = 160;

/** A long query is one short line until it is asked for. */
export function QueryText({ text }: { text?: string | null }) {
  const [whole, setWhole] = useState(false);
  const seesQueries = useMay('operator');
  if (!text) return <span className={classes.dim}>{seesQueries ? 'No query text' : 'Query hidden'}</span>;
  const isLong = text.length > SHORT;
  return (
    <div>
      <code className={classes.query}>{isLong && !whole ? `${text.replace(/\s+/g, ' ').slice(0, SHORT)}…` : text}</code>
      {isLong ? (
        <Anchor component="button" type="button" size="xs" mih={24} aria-expanded={whole} onClick={() => setWhole(!whole)}>
          {whole ? 'Show less' : 'Show whole query'}
        </Anchor>
      ) : null}
    </div>
  );
}

export function Warnings({ warnings }: { warnings: readonly string[] }) {
  return warnings.map((warning) => (
    <Sentence key={warning} tone="warn">
      <Message text={warning} />
    </Sentence>
  ));
}
