import type { ReactNode } from 'react';
import { Card } from '@mantine/core';
import classes from './Overview.module.css';

/** A card of the overview; `order` is its place where there is one column. A `wide` one spans both columns. */
export function Section({
  title,
  order,
  wide,
  children,
}: {
  title: string;
  order: number;
  wide?: boolean;
  children: ReactNode;
}) {
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label={title}
      style={{ '--order': order, gridColumn: wide ? '1 / -1' : undefined }}
    >
      <h2 className={classes.title}>{title}</h2>
      {children}
    </Card>
  );
}
