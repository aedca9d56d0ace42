import { useState } from 'react';
import { Anchor } from '@mantine/core';
import { useMay } from '~/shared/lib/role';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { shortQuery } from '../shortQuery';
import classes from './Activity.module.css';

/** A long query shows only its tables and conditions until the whole is asked for. */
export function QueryText({ text }: { text?: string | null }) {
  const [whole, setWhole] = useState(false);
  const seesQueries = useMay('operator');
  if (!text)
    return <span className={classes.dim}>{seesQueries ? 'No query text' : 'Query hidden'}</span>;
  const short = shortQuery(text);
  return (
    <div>
      <code className={classes.query}>{whole ? text : short}</code>
      {short !== text ? (
        <Anchor
          component="button"
          type="button"
          size="xs"
          mih={24}
          aria-expanded={whole}
          onClick={() => setWhole(!whole)}
        >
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
